/* Applies the repairs of a rebuilt config (proto/ranges/copy_repair.h). Like a split, a repair rewrites
 * no row. A copy that has given parts to new shards stays frozen until they have inherited its state.
 *
 * The last rebuilt config has no repairs. A part of a suspect copy is suspect too. Each repair
 * names the config number of its copy. If the copy has changed since the plan, the group deletes
 * nothing, and shardctl status asks for another rebuild.
 *
 * A prepared transaction follows its keys, unless it spans a cut. A copy is cut only where a newer
 * one begins, so a lost log had finished that transaction before a split. The group discards it,
 * and logs txn.discarded. A copy that is being served wins all its keys, and is only renumbered.
 *
 * With surviving controllers, groups replay their lost configs instead. A source keeps its copy
 * while a recovered destination needs it to repeat a split. A group drops an old copy only if
 * newer copies have all its keys. Otherwise it keeps the copy for the rebuild. */
#include "shardkv/machine/ranges/kv_ranges.h"

#include "base/log.h"
#include "proto/ranges/copy_repair.h"
#include "proto/version_floor.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"

#include <inttypes.h>

/* Moving a large transaction rewrites all its chunks at once, so a served copy first lets it finish.
 * The wait must end, because the coordinator may itself need the rebuild. */
enum { TRANSACTION_WAIT_MS = 2 * TXN_LEASE_MS_MAX };

static bool is_unused(const struct kv_machine *machine, uint32_t shard)
{
    return shard >= machine->map->shard_count && shard < machine->shard_count &&
           machine->shards[shard].state == SHARD_ABSENT;
}

static int cut_part(struct kv_machine *machine, const struct config *config,
                    const struct copy_repair *repair)
{
    const struct key_transfer transfer = {repair->shard, repair->to,
                                          shard_map_keys(config->map, repair->to)};
    struct key_interval had = kv__copy(machine, repair->shard).keys;
    if (!is_unused(machine, repair->to) || key_interval_is_empty(transfer.keys) ||
        !key_interval_covers(had, transfer.keys)) {
        return 0;
    }
    if (!bytes_equal(had.end, transfer.keys.end) && is_unused(machine, repair->scratch) &&
        repair->scratch != repair->to) {
        machine->shards[repair->scratch].number = config->number;
        kv__set_bounds(machine, repair->scratch, (struct key_interval){transfer.keys.end, had.end});
        kv__drop_shard(machine, repair->scratch);
    }
    kv__set_bounds(machine, repair->shard, (struct key_interval){had.start, transfer.keys.start});
    machine->shards[repair->shard].inheritance.partner = 0; /* it names one receiver at a time */
    int error = kv_txns_prepare_repair(machine, &transfer);
    if (error == 0) {
        kv__transfer_keys(machine, config, &transfer);
    }
    return error;
}

static int dissolve(struct kv_machine *machine, const struct config *config, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    struct reader repairs = copy_repairs_find(config->map, machine->options.group_id, shard);
    struct copy_repair repair;
    kv__note_end(machine, shard);
    while (copy_repair_next(&repairs, &repair)) {
        int error = cut_part(machine, config, &repair);
        if (error != 0) {
            return error;
        }
    }
    record->state = SHARD_FROZEN;
    record->peer_group = 0;
    record->generation = INT64_MAX; /* no config affects it */
    record->clearing = false;
    record->is_suspect = false;
    shard_record_set_last_row(record, BYTES_EMPTY);
    key_index_reset_shard(&machine->key_index, shard);
    kv__repair_continue(machine, shard);
    return 0;
}

void kv__repair_continue(struct kv_machine *machine, uint32_t shard)
{
    for (uint32_t i = machine->map->hash_count; i < machine->shard_count; i++) {
        if (machine->shards[i].inheritance.partner == shard) {
            machine->shards[shard].inheritance.partner = i;
            return;
        }
    }
    machine->shards[shard].generation = 0;
    kv__drop_shard(machine, shard);
}

static bool copy_waits(struct kv_machine *machine, const struct config *config, uint32_t shard)
{
    struct reader repairs = copy_repairs_find(config->map, machine->options.group_id, shard);
    struct copy_repair repair;
    while (copy_repair_next(&repairs, &repair)) {
        if (repair.to == 0 || repair.to == shard) {
            continue;
        }
        const struct key_transfer transfer = {shard, repair.to,
                                              shard_map_keys(config->map, repair.to)};
        uint64_t since_ms = kv_txns_newest_blocker_ms(machine, &transfer);
        if (since_ms != 0 && machine->time_ms < since_ms + TRANSACTION_WAIT_MS) {
            return !kv_txns_may_transfer(machine, &transfer, config->map);
        }
    }
    return false;
}

bool kv__repair_waits(struct kv_machine *machine, const struct config *config)
{
    for (uint32_t i = config->map->hash_count;
         machine->map != NULL && i < machine->map->shard_count; i++) {
        const struct shard_record *record = &machine->shards[i];
        if (record->state == SHARD_SERVING && !record->is_suspect &&
            config_repairs_copy(config, machine->options.group_id, i, record) &&
            copy_waits(machine, config, i)) {
            return true;
        }
    }
    return false;
}

int kv__repair_copies(struct kv_machine *machine, const struct config *config, uint64_t clock_us)
{
    uint64_t group = machine->options.group_id;
    int error = 0;
    for (uint32_t i = config->map->hash_count;
         error == 0 && machine->map != NULL && i < machine->map->shard_count; i++) {
        struct shard_record *record = &machine->shards[i];
        if (!config_repairs_copy(config, group, i, record)) {
            continue;
        }
        if (record->state == SHARD_FROZEN) { /* its destination may have issued further versions */
            record->version = version_floor(record->version, clock_us);
        }
        bool is_kept = config->owners[i] == group;
        log_event(LOG_INFO, "range.repaired", "shard=%" PRIu32 " config=%" PRIu64 " kept=%d", i,
                  config->number, is_kept);
        if (is_kept) {
            kv__take_back(machine, &(struct kv_command){.shard = i, .until = config->number});
        } else {
            error = dissolve(machine, config, i);
        }
    }
    return error;
}
