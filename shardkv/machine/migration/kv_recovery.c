/* The log that `recover` discards may have handed over any shard. A recovered group therefore marks
 * its copies as suspect, and neither serves, exports nor takes back such a copy. The leader finds out
 * what happened to each (shardkv/move/mover_recovery.c) and commits a verdict.
 *
 * The discarded log may also have received a shard and passed it on. Shards that arrive are thus
 * suspect too, until the group has caught up with the controllers.
 *
 * Apply thread. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/log.h"

#include <inttypes.h>

int kv__load_recovery(struct kv_machine *machine)
{
    struct store_value value;
    int error = machine->store.ops->get(machine->store.store, NULL, key_recovering(), &value);
    machine->is_recovering = error == 0;
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    struct reader reader = reader_of(value.bytes);
    machine->former_controllers = get_u64(&reader);
    error = reader_done(&reader) ? 0 : ERR_CORRUPT;
    machine->store.ops->value_release(machine->store.store, &value);
    return error;
}

void kv__suspect_shard(struct kv_machine *machine, uint32_t shard)
{
    if (machine->is_recovering) {
        machine->shards[shard].is_suspect = true;
        kv__shard_touch(machine, shard);
    }
}

int kv__apply_recovery_begin(struct kv_machine *machine, const struct kv_command *command)
{
    if (!machine->is_recovering) {
        machine->former_controllers =
            machine->config != NULL ? config_share_get(machine->config)->foundation : 0;
    }
    machine->is_recovering = true;
    uint8_t row[sizeof(uint64_t)];
    store_u64(row, machine->former_controllers);
    machine->store.ops->batch_put(machine->batch, key_recovering(), bytes_of(row, sizeof(row)));
    machine->batch_meta = true;
    machine->table_dirty = true;
    for (uint32_t i = 0; i < machine->shard_count; i++) {
        enum shard_state state = machine->shards[i].state;
        if (state == SHARD_SERVING || state == SHARD_FROZEN) {
            kv__suspect_shard(machine, i);
            /* A resuming watch reads this history, whose end the old majority may have overwritten. */
            change_log_forget_shard(machine->changes, i);
        }
    }
    return kv__apply_recovered(machine, command);
}

static void release(struct kv_machine *machine, struct shard_record *record)
{
    if (record->state == SHARD_SERVING) {
        shard_record_freeze(record);
        record->frozen_ms = machine->time_ms;
    }
    record->clearing = false;
}

/* Returns the verdict's name for the log. */
static const char *carry_out(struct kv_machine *machine, const struct kv_verdict *verdict)
{
    struct shard_record *record = &machine->shards[verdict->shard];
    switch (verdict->kind) {
    case KV_VERDICT_CURRENT:
        record->is_suspect = false;
        return "current";
    case KV_VERDICT_STALE:
        release(machine, record);
        shard_record_set_last_row(record, BYTES_EMPTY);
        kv__drop_shard(machine, verdict->shard);
        return "stale";
    case KV_VERDICT_RELEASE:
        release(machine, record);
        return "release";
    case KV_VERDICT_HOLD:
        record->clearing = record->clearing || record->state == SHARD_FROZEN;
        return "hold";
    case KV_VERDICT_RETURN:
        kv__take_back(machine,
                      &(struct kv_command){.shard = verdict->shard, .until = verdict->until});
        return "return";
    }
    UNREACHABLE();
}

static void apply_verdict(struct kv_machine *machine, const struct kv_verdict *verdict)
{
    const struct shard_record *record = kv__shard(machine, verdict->shard);
    if (record == NULL || !record->is_suspect || record->number != verdict->number ||
        record->peer_group != verdict->peer_group ||
        (record->peer_group == 0 && verdict->kind != KV_VERDICT_CURRENT) ||
        (record->has_other_bounds && verdict->kind == KV_VERDICT_RELEASE)) {
        return; /* late or duplicate */
    }
    const char *name = carry_out(machine, verdict);
    log_event(LOG_INFO, "shard.checked", "shard=%" PRIu32 " config=%" PRIu64 " verdict=%s",
              verdict->shard, verdict->number, name);
    kv__shard_touch(machine, verdict->shard);
}

int kv__apply_recovery_verdicts(struct kv_machine *machine, const struct kv_command *command)
{
    struct reader reader = reader_of(command->rows);
    struct kv_verdict verdict;
    while (kv_verdict_next(&reader, &verdict)) {
        apply_verdict(machine, &verdict);
    }
    bool is_done =
        machine->config != NULL && config_share_get(machine->config)->number == command->number;
    for (uint32_t i = 0; i < machine->shard_count && is_done; i++) {
        is_done = !shard_record_delays_recovery(&machine->shards[i]);
    }
    if (is_done) {
        machine->is_recovering = false;
        machine->store.ops->batch_delete(machine->batch, key_recovering());
        machine->batch_meta = true;
    }
    machine->table_dirty = true;
    return 0;
}
