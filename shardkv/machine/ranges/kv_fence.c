/* See kv_fence.h. Under the fence, only a prepared transaction can create a row. So the locks are
 * checked first, and the rows can then be read without the apply lock.
 *
 * The controller leader waits until each hash shard is served by its owner under that fence, and
 * has no row or lock there. The next config adds the prefix, with versions above those of every
 * hash shard. If a key exists or the wait times out, it only removes the fence. The map does not
 * change while it has a fence. A new controller leader restarts the check.
 *
 * A hash shard then refuses the prefix's keys, but checks its sessions first. A client sends a
 * retry to the range shard only after that refusal, under a new sequence number, so a write
 * executes once. */
#include "shardkv/machine/ranges/kv_fence.h"

#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"

/* With apply locked. Whether the owner serves the hash shard under a fence, and has no lock in *span. */
static bool is_fenced(struct kv_machine *machine, uint64_t config_number, uint32_t shard,
                      struct key_span *span)
{
    const struct config *config =
        machine->config != NULL ? config_share_get(machine->config) : NULL;
    if (config == NULL || config->number != config_number ||
        shard_map_is_range(config->map, shard) ||
        config->owners[shard] != machine->options.group_id ||
        kv__serves(machine, &machine->shards[shard]) != 0) {
        return false;
    }
    key_range(KEY_SPACE_DATA, shard, &span->from, &span->to);
    key_range_clip(config->map->fence, &span->from, &span->to);
    return !kv_txns_use_keys(machine, shard, config->map->fence);
}

/* An expired row will soon be removed, so it gives no answer. */
static enum msg_fence find_key(const struct store *store, const struct key_span *span,
                               uint64_t time_ms)
{
    struct store_iterator *iterator = store->ops->iterator_create(
        store->store, NULL, store_key_view(&span->from), store_key_view(&span->to));
    enum msg_fence result = MSG_FENCE_UNKNOWN;
    struct data_row row;
    if (!store->ops->iterator_valid(iterator)) {
        result = store->ops->iterator_error(iterator) == 0 ? MSG_FENCE_CLEAR : MSG_FENCE_UNKNOWN;
    } else if (data_row_decode(store->ops->iterator_value(iterator), &row) == 0 &&
               (row.end_ms == 0 || row.end_ms > time_ms)) {
        result = MSG_FENCE_HAS_KEYS;
    }
    store->ops->iterator_destroy(iterator);
    return result;
}

void kv_fence_report(struct kv_machine *machine, uint64_t config_number,
                     struct msg_shard_status *status)
{
    struct kv_table *table = kv_machine_table(machine);
    bool has_fence = table->map != NULL && table->config_number == config_number &&
                     !key_interval_is_empty(table->map->fence);
    kv_table_unref(table);
    if (!has_fence || kv__gate_enter(machine) != 0) {
        return;
    }
    struct key_span span;
    kv__apply_lock(machine);
    bool reads = is_fenced(machine, config_number, status->shard, &span);
    uint64_t time_ms = reads ? kv__shard_time(machine, status->shard) : 0;
    kv__apply_unlock(machine);
    enum msg_fence result = reads ? find_key(&machine->store, &span, time_ms) : MSG_FENCE_UNKNOWN;
    kv__apply_lock(machine);
    if (is_fenced(machine, config_number, status->shard,
                  &span)) { /* so it was not dropped meanwhile */
        status->fence =
            result == MSG_FENCE_CLEAR && machine->keeps_changes ? MSG_FENCE_CLEAR_WATCHED : result;
        status->version = result == MSG_FENCE_CLEAR ? machine->shards[status->shard].version : 0;
    }
    kv__apply_unlock(machine);
    kv__gate_leave(machine);
}
