/* Keeping the newest changes for those who watch keys. Apply thread.
 *
 * Nobody watches, and nothing is kept: that costs a test of a bool for each change. KV_COMMAND_KEEP begins and ends it
 * in the group's log, so that all replicas keep the same changes, and a watch goes on at whoever leads next. It is
 * replicated state, since a replica that starts anew must know; the changes themselves are only in memory, and a
 * replica that starts has those that it applies from then on. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/log.h"
#include "base/metrics.h"

METRIC(watch_change_count, COUNTER, "changes of keys that were kept for those who watch");

void kv__keep_change(struct kv_machine *machine, const struct kv_row_change *change,
                     const struct overlay_row *row, uint64_t number)
{
    if (number == 0) {
        return; /* deletes have no numbers yet: whoever wants to watch waits for them */
    }
    enum key_change_kind kind = change->kind != KV_ROW_DELETE ? KEY_PUT
                                : change->ended               ? KEY_EXPIRED
                                                              : KEY_DELETE;
    uint64_t now_ms = kv__shard_time(machine, change->shard);
    /* A transaction may still append to a key that has ended since it was locked: 0 would say that it stays. */
    uint64_t ttl_ms = row->end_ms == 0 ? 0 : row->end_ms > now_ms ? row->end_ms - now_ms : 1;
    uint64_t txn = change->txn != 0 ? change->txn : CHANGE_TXN_NONE;
    change_log_add(machine->changes, &(struct kept_change){.shard = change->shard,
                                                           .kind = kind,
                                                           .number = number,
                                                           .key = change->key,
                                                           .value = row->value,
                                                           .txn = txn,
                                                           .time_ms = machine->time_ms,
                                                           .ttl_ms = ttl_ms});
    metric_add(&watch_change_count, 1);
}

void kv__apply_keep(struct kv_machine *machine, const struct kv_command *command)
{
    bool keeps = command->number != 0;
    if (keeps == machine->keeps_changes) {
        return;
    }
    machine->keeps_changes = keeps;
    machine->table_dirty = true;
    if (keeps) {
        machine->store.ops->batch_put(machine->batch, key_keeps_changes(), BYTES_EMPTY);
    } else {
        machine->store.ops->batch_delete(machine->batch, key_keeps_changes());
        change_log_clear(machine->changes);
    }
    machine->batch_meta = true;
    log_event(LOG_INFO, "watch.keeps_changes", "keeps=%d", keeps);
}

void kv__publish_changes(struct kv_machine *machine)
{
    bool told = machine->keeps_changes && change_log_publish(machine->changes);
    if (machine->table_dirty) {
        told = told || machine->keeps_changes;
        kv__publish(machine);
    }
    if (told && machine->options.keys_changed != NULL) {
        machine->options.keys_changed(machine->options.context);
    }
}

struct change_log *kv_machine_changes(struct kv_machine *machine)
{
    return machine->changes;
}
