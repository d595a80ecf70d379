/* Raises shards to a version floor (proto/version_floor.h) when history was discarded:
 *
 *   restore                 RAISE_VERSIONS, before the first restored row
 *   recover                 RECOVERY_BEGIN (0.3.0: RECOVERED), appended to the surviving log
 *   a lost shard restarts   a config other than the first gives a shard that has no source
 *
 * A raise leaves a gap in the shard's change numbers. The change log cannot cover a gap, so every
 * watch position from before it is reported as lost.
 *
 * The log that `recover` discards may also have received shards and written to them. The recovered
 * group receives those shards again, so they are raised on arrival. Later migrations are not
 * affected: the first config command after the recovery names the newest config that existed then.
 *
 * Apply thread. Every time comes from a command, so all replicas compute the same floor. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/mutant.h"
#include "proto/version_floor.h"
#include "shardkv/machine/migration/kv_rewind.h"

#include <inttypes.h>

enum { RECOVERED_ROW_BYTES = 2 * sizeof(uint64_t) };

void kv__floor_log_raise(uint32_t shard, uint64_t from, uint64_t to)
{
    log_event(LOG_INFO, "shard.versions_raised", "shard=%u from=%" PRIu64 " to=%" PRIu64,
              (unsigned)shard, from, to);
}

static void raise_shard(struct kv_machine *machine, uint32_t shard, uint64_t floor)
{
    struct shard_record *record = &machine->shards[shard];
    if (record->version < floor) {
        kv__floor_log_raise(shard, record->version, floor);
        record->version = floor;
        kv__shard_touch(machine, shard);
        machine->table_dirty = true;
    }
}

int kv__apply_raise_versions(struct kv_machine *machine, const struct kv_command *command)
{
    for (uint32_t i = 0; i < machine->shard_count; i++) {
        if (machine->shards[i].state == SHARD_SERVING) {
            raise_shard(machine, i, command->number);
        }
    }
    return 0;
}

/* ---- recover ---- */

static void put_recovered(struct kv_machine *machine)
{
    uint8_t row[RECOVERED_ROW_BYTES];
    store_u64(row, machine->recovered_us);
    store_u64(row + sizeof(uint64_t), machine->recovered_config);
    machine->store.ops->batch_put(machine->batch, key_recovered(), bytes_of(row, sizeof(row)));
    machine->batch_meta = true;
}

int kv__load_floor(struct kv_machine *machine)
{
    struct store_value value;
    machine->recovered_us = 0;
    machine->recovered_config = 0;
    int error = machine->store.ops->get(machine->store.store, NULL, key_recovered(), &value);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    struct reader reader = reader_of(value.bytes);
    machine->recovered_us = get_u64(&reader);
    machine->recovered_config = get_u64(&reader);
    error = reader_done(&reader) ? 0 : ERR_CORRUPT;
    machine->store.ops->value_release(machine->store.store, &value);
    return error;
}

static void raise_recovered(struct kv_machine *machine, uint32_t shard)
{
    raise_shard(machine, shard,
                version_floor(machine->shards[shard].version, machine->recovered_us));
}

int kv__apply_recovered(struct kv_machine *machine, const struct kv_command *command)
{
    machine->recovered_us = command->number != 0 ? command->number : 1;
    machine->recovered_config = 0;
    put_recovered(machine);
    for (uint32_t i = 0; i < machine->shard_count; i++) {
        if (machine->shards[i].state == SHARD_SERVING) {
            raise_recovered(machine, i);
            kv__rewind_note(machine, i);
        }
    }
    return 0;
}

static bool may_have_been_served(const struct kv_machine *machine, uint64_t config_number)
{
    return machine->recovered_us != 0 &&
           (machine->recovered_config == 0 || config_number <= machine->recovered_config);
}

void kv__floor_shard_served(struct kv_machine *machine, uint32_t shard)
{
    if (!may_have_been_served(machine, machine->shards[shard].number)) {
        return;
    }
    kv__rewind_note(machine, shard);
    /* A shard may arrive with a later floor than this recovery. That does not show a wrong clock,
     * and a margin would put its versions ahead of the floor of the next restore. */
    if (version_clock_is_plausible(machine->recovered_us)) {
        raise_shard(machine, shard, machine->recovered_us);
    } else {
        raise_recovered(machine, shard);
    }
}

/* ---- shards that start empty ---- */

static uint64_t highest_version(const struct kv_machine *machine)
{
    uint64_t highest = 0;
    for (uint32_t i = 0; i < machine->shard_count; i++) {
        highest = machine->shards[i].version > highest ? machine->shards[i].version : highest;
    }
    return highest;
}

void kv__floor_take_config(struct kv_machine *machine, const struct kv_command *command,
                           const struct config *config)
{
    if (machine->recovered_us != 0 && machine->recovered_config == 0) {
        machine->recovered_config =
            command->number > config->number ? command->number : config->number;
        put_recovered(machine);
    }
    /* The first config assigns every shard, so only there is a shard without a source new. */
    uint64_t clock_us =
        config->number > 1 && !MUTANT(lost_shard_reuses_versions) ? command->clock_us : 0;
    if (clock_us == 0 && may_have_been_served(machine, config->number)) {
        clock_us = machine->recovered_us;
    }
    if (clock_us == 0) {
        return;
    }
    /* The lost shard's version is unknown. The other shards reveal a floor that is ahead of the clock. */
    uint64_t floor = version_floor(highest_version(machine), clock_us);
    for (uint32_t i = 0; i < config->shard_count; i++) {
        enum shard_state state = machine->shards[i].state;
        if (config->owners[i] == machine->options.group_id && config->sources[i] == 0 &&
            state != SHARD_SERVING && state != SHARD_FROZEN) {
            raise_shard(machine, i, floor);
        }
    }
}
