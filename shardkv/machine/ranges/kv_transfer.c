/* Applies a config to the range shards. A transfer changes only two records, so its cost does not
 * depend on the size of the shards. kv_inherit.c does the rest in the background.
 *
 * A split transfers the upper part of a range to a spare or a new shard. A merge transfers a
 * whole range, and leaves a spare. The controllers list a transfer only if neither shard has a
 * migration, and the owner has reported that it has served both since it last received them.
 * They refuse the report if a later config has changed either shard. No former owner can
 * therefore take one back with other bounds. Each stored copy of a shard records its own bounds,
 * because a former owner may still be deleting it. A config that brings a range to a group waits
 * until all overlapping copies there are deleted.
 *
 * Until the receiver has inherited everything, neither shard migrates or takes part in another
 * transfer. Both need a new baseline for their key samples, and a known mismatch stays reported
 * for both. A split copies the clock. If only one range has TTLs, the merge keeps its clock.
 * Before a merge keeps the slower clock, the other range removes its expired rows.
 *
 * After a forced recovery, a range stays suspect while a missed config gives any of its keys to
 * another group. A transfer makes its receiver suspect too. The group refuses a transfer between
 * a shard that it has and one that it has lost, and never serves a copy whose bounds differ from
 * the config's. */
#include "shardkv/machine/ranges/kv_ranges.h"

#include "base/containers/array.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "proto/ranges/range_info.h"
#include "shardkv/machine/ranges/kv_tombstones.h"
#include "shardkv/machine/ranges/ttl_shift.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"
#include "shardkv/machine/watch/kv_markers.h"

#include <inttypes.h>

METRIC(range_transfer_count, COUNTER, "splits and merges of ranges applied by this group")

struct config_step kv__config_step(const struct kv_machine *machine, const struct config *config)
{
    return (struct config_step){
        .group_id = machine->options.group_id,
        .before = machine->config != NULL ? config_share_get(machine->config) : NULL,
        .records = machine->shards,
        .after = config};
}

/* ---- clocks ----
 *
 * Rows store their expiry times in their shard's clock. The clocks of a prefix start as one, and drift
 * apart only while a shard migrates or its group is down. A merge keeps the slower clock of the shards
 * that have TTLs, so that no key expires early. The other shard must first remove its expired rows.
 * If that would delay its keys by much, one shard converts its expiry times instead (ttl_shift.h). */

static bool has_ttls(const struct kv_machine *machine, uint32_t shard)
{
    return machine->shards[shard].first_end_ms != 0 ||
           txn_table_ttl_prepared_ms(&machine->txns, shard) != 0;
}

/* How much later keys expire if the transfer keeps the slower clock. */
static uint64_t ttl_delay_ms(const struct kv_machine *machine, const struct key_transfer *transfer)
{
    if (key_interval_is_empty(kv__copy(machine, transfer->to).keys) ||
        !has_ttls(machine, transfer->from) || !has_ttls(machine, transfer->to)) {
        return 0;
    }
    uint64_t from_ms = kv__shard_time(machine, transfer->from);
    uint64_t to_ms = kv__shard_time(machine, transfer->to);
    return from_ms > to_ms ? from_ms - to_ms : to_ms - from_ms;
}

/* The receiver's time after the transfer. */
static uint64_t merged_time_ms(const struct kv_machine *machine,
                               const struct key_transfer *transfer)
{
    uint64_t from_ms = kv__shard_time(machine, transfer->from);
    if (key_interval_is_empty(kv__copy(machine, transfer->to).keys)) {
        return from_ms;
    }
    uint64_t to_ms = kv__shard_time(machine, transfer->to);
    bool from_has_ttls = has_ttls(machine, transfer->from);
    if (from_has_ttls != has_ttls(machine, transfer->to)) {
        return from_has_ttls ? from_ms : to_ms;
    }
    bool keeps_slower = from_has_ttls && !MUTANT(merge_expires_key_early);
    return (from_ms < to_ms) == keeps_slower ? from_ms : to_ms;
}

static int prepare_clock(struct kv_machine *machine, uint32_t shard, uint64_t time_ms, int *answer)
{
    const struct shard_record *record = kv__shard(machine, shard);
    if (record == NULL || kv__shard_time(machine, shard) <= time_ms || record->is_suspect) {
        return 0;
    }
    const struct txn_entry *entry = txn_table_first(&machine->txns, shard, TXN_ROLE_PREPARED);
    for (; entry != NULL; entry = entry->next) {
        if (entry->chunks != NULL && entry->number > time_ms) {
            *answer = ERR_BUSY; /* set_clock cannot rewrite the times in its chunks */
        }
    }
    if (!shard_record_has_ended_rows(record, machine->time_ms) || MUTANT(merge_revives_key)) {
        return 0;
    }
    int unused = 0;
    int error = kv__apply_remove_ended(machine, &(struct kv_command){.shard = shard}, &unused);
    if (shard_record_has_ended_rows(record, machine->time_ms)) {
        *answer = ERR_BUSY;
    }
    return error != 0 ? error : kv__write_overlay(machine);
}

/* A prepared transaction finishes as of the shard time of its PREPARE, so that time shifts too. */
static void set_clock(struct kv_machine *machine, uint32_t shard, uint64_t time_ms)
{
    uint64_t shift_ms = time_ms - kv__shard_time(machine, shard); /* modulo 2^64 */
    machine->shards[shard].clock_ahead_ms += shift_ms;
    struct txn_entry *entry = txn_table_first(&machine->txns, shard, TXN_ROLE_PREPARED);
    for (; entry != NULL && shift_ms != 0; entry = entry->next) {
        if (entry->chunks == NULL) {
            entry->number = (int64_t)(entry->number + shift_ms) > 0 ? entry->number + shift_ms : 1;
            kv__txn_entry_put(machine, entry);
        }
    }
}

/* Unix time keeps a range that restarts empty close to the clocks of its neighbors. */
static void start_clock(struct kv_machine *machine, uint32_t shard, uint64_t clock_us)
{
    machine->shards[shard].clock_ahead_ms =
        clock_us >= 1000 ? clock_us / 1000 - machine->time_ms : 0;
}

/* ---- before the config ---- */

static int prepare_transfer(struct kv_machine *machine, const struct config *config,
                            const struct key_transfer *transfer, struct ttl_shift *shift,
                            int *answer)
{
    if (machine->shards[transfer->from].is_suspect) {
        kv_txns_drop_blockers(machine, transfer);
    }
    if (!kv_txns_may_transfer(machine, transfer, config->map)) {
        *answer = ERR_BUSY;
        return 0;
    }
    int error = ttl_delay_ms(machine, transfer) > RANGE_CLOCK_GAP_MS_MAX
                    ? ttl_shift_plan(machine, transfer, shift)
                    : 0;
    if (error != 0 || shift->shard != 0) {
        return error;
    }
    uint64_t time_ms = merged_time_ms(machine, transfer);
    error = prepare_clock(machine, transfer->from, time_ms, answer);
    return error != 0 ? error : prepare_clock(machine, transfer->to, time_ms, answer);
}

static int prepare_transfers(struct kv_machine *machine, const struct config_step *step,
                             int *answer)
{
    const struct config *config = step->after;
    ARRAY(struct ttl_shift) shifts = {0};
    int error = 0;
    for (uint32_t i = config->map->hash_count; i < config->shard_count && error == 0; i++) {
        struct key_transfer transfer;
        if (config_step_transfer(step, i, &transfer) && config_step_can_transfer(step, &transfer)) {
            struct ttl_shift shift = {0};
            error = prepare_transfer(machine, config, &transfer, &shift, answer);
            ARRAY_PUSH(&shifts, shift);
        }
    }
    /* Only now is it known whether this command applies the config. */
    for (size_t i = 0; i < shifts.count; i++) {
        struct ttl_shift *shift = &shifts.items[i];
        if (error == 0 && *answer == 0 && shift->shard != 0) {
            error = ttl_shift_apply(machine, shift);
            set_clock(machine, shift->shard, shift->time_ms);
        }
        buf_deinit(&shift->entries);
    }
    ARRAY_DEINIT(&shifts);
    return error;
}

int kv__ranges_prepare(struct kv_machine *machine, const struct config *config, int *answer)
{
    const struct config_step step = kv__config_step(machine, config);
    for (uint32_t i = config->map->hash_count; i < machine->shard_count; i++) {
        struct shard_record *record = &machine->shards[i];
        if (shard_record_is_ahead(record) &&
            !shard_record_has_bounds(record, shard_map_keys(config->map, i))) {
            shard_record_restart(record);
            record->peer_group = 0;
            kv__drop_shard(machine, i);
            *answer = ERR_BUSY;
        }
    }
    if (*answer != 0 || config_step_waits(&step) || kv__repair_waits(machine, config)) {
        *answer = ERR_BUSY;
        return 0;
    }
    return prepare_transfers(machine, &step, answer);
}

/* ---- the config ---- */

void kv__set_bounds(struct kv_machine *machine, uint32_t shard, struct key_interval keys)
{
    struct blob *bounds = shard_bounds_create(keys);
    blob_unref(machine->shards[shard].bounds);
    machine->shards[shard].bounds = bounds;
    kv__shard_touch(machine, shard);
}

/* The new number invalidates the agreed sums, and the scans and fills that are in progress. */
static void serve_keys(struct kv_machine *machine, const struct config *config, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    if (record->state == SHARD_ABSENT) {
        change_log_forget_shard(machine->changes, shard);
    }
    kv__ahead_end(machine, shard);
    record->state = SHARD_SERVING;
    record->number = config->number;
    kv__set_bounds(machine, shard, shard_map_keys(config->map, shard));
    key_index_reset_shard(&machine->key_index, shard);
}

void kv__transfer_keys(struct kv_machine *machine, const struct config *config,
                       const struct key_transfer *transfer)
{
    struct shard_record *from = &machine->shards[transfer->from];
    struct shard_record *to = &machine->shards[transfer->to];
    uint64_t time_ms = merged_time_ms(machine, transfer);
    uint64_t delay_ms = ttl_delay_ms(machine, transfer);
    set_clock(machine, transfer->to, time_ms);
    set_clock(machine, transfer->from,
              time_ms); /* it passes on each index entry when that is due */
    to->is_suspect = to->is_suspect || from->is_suspect;
    if (config->map->repairs.size == 0) {
        serve_keys(machine, config, transfer->from);
    }
    serve_keys(machine, config, transfer->to);
    kv__sample_transfer(machine, transfer->from, transfer->to);
    kv_txns_transfer(machine, transfer, config->map);
    kv__transfer_tombstones(machine, transfer);
    kv__mark_transfer(machine, transfer);
    kv__inherit_begin(machine, transfer);
    metric_add(&range_transfer_count, 1);
    log_event(delay_ms > RANGE_CLOCK_GAP_MS_MAX ? LOG_WARN : LOG_INFO, "range.transferred",
              "from=%" PRIu32 " to=%" PRIu32 " config=%" PRIu64 " ttl_delay_ms=%" PRIu64,
              transfer->from, transfer->to, config->number, delay_ms);
}

static void start_prefix(struct kv_machine *machine, const struct config *config, uint64_t clock_us)
{
    const struct shard_map *map = config->map;
    uint32_t shard = map->shard_count - 1;
    /* Otherwise the config was rebuilt, and the shard is a lost one, which needs a version floor. */
    bool is_added = machine->map != NULL && shard == machine->map->shard_count &&
                    map->prefix_count > machine->map->prefix_count &&
                    map->prefixes[map->prefix_count - 1].version == map->version &&
                    config->foundation == config_share_get(machine->config)->foundation;
    if (is_added && config->owners[shard] == machine->options.group_id &&
        config->sources[shard] == 0) {
        serve_keys(machine, config, shard);
        start_clock(machine, shard, clock_us);
        kv__sample_start_empty(machine, shard);
        kv__suspect_shard(machine, shard);
        kv__mark_prefix(machine, map);
        kv__floor_shard_served(machine, shard);
    }
}

int kv__ranges_change(struct kv_machine *machine, const struct config *config, uint64_t clock_us)
{
    const struct config_step step = kv__config_step(machine, config);
    for (uint32_t i = config->map->hash_count; i < config->shard_count; i++) {
        struct key_transfer transfer;
        if (config_step_transfer(&step, i, &transfer) &&
            config_step_can_transfer(&step, &transfer)) {
            kv__transfer_keys(machine, config, &transfer);
        }
    }
    int error = kv__repair_copies(machine, config, clock_us);
    if (error == 0) {
        start_prefix(machine, config, clock_us);
    }
    return error;
}

static void check_bounds(struct kv_machine *machine, const struct config *config, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    bool differs = !shard_record_has_bounds(record, shard_map_keys(config->map, shard));
    if (differs && record->peer_group != 0 && record->number < config->number) {
        return; /* a recovered destination may still need it, with the bounds of that migration */
    }
    if (differs != record->has_other_bounds) {
        record->has_other_bounds = differs;
        kv__shard_touch(machine, shard);
    }
    if (differs && record->state == SHARD_SERVING && record->peer_group == 0) {
        log_event(LOG_ERROR, "range.bounds_differ", "shard=%" PRIu32 " config=%" PRIu64, shard,
                  config->number);
    }
}

void kv__ranges_finish(struct kv_machine *machine, const struct config *config, uint64_t clock_us)
{
    for (uint32_t i = config->map->hash_count; i < config->shard_count; i++) {
        const struct shard_record *record = &machine->shards[i];
        if (record->bounds != NULL) {
            check_bounds(machine, config, i);
        } else if (record->state != SHARD_ABSENT && !shard_record_is_given_up(record)) {
            kv__set_bounds(machine, i, shard_map_keys(config->map, i));
            if (record->state == SHARD_SERVING) {
                start_clock(machine, i, clock_us);
            }
        }
    }
}
