/* Keys that expire. Apply thread, but for kv_machine_scan's question.
 *
 * Time. A row has an end, in its shard's time: the log time of the group (raft/replica/replica_commands.c) and what the
 * shard brought along when it moved here. The machine's time is the largest that an entry it has applied carries, and
 * nothing else is ever compared with an end, neither by a command nor by a get. So:
 *
 *   - Replicas agree on what is gone, since they apply the same entries.
 *   - What was once told to be gone stays gone: whoever is told anything later is told by a machine that has applied
 *     at least as much, and log time does not go back, whatever the next leader's clock says.
 *   - What has ended by the leader's clock is not told to be there: kv_machine_read and kv_machine_scan say until when
 *     their answer holds, and if that is over, the service lets time pass by an entry of the log (KV_COMMAND_TIME) and
 *     reads again.
 *   - A shard's clock moves with it. The source answers nothing after the entry that froze the shard, and the
 *     destination continues from that time at least, so no key comes back. KV_COMMAND_INSTALL_CLOCK then adds the time
 *     for which the shard was frozen, as the source measured it, so no key expires early or late.
 *
 * Room. A row that has ended is gone for everybody, and still lies on the disk. Each end is filed under its time
 * (`e`, keys.h), so that the driver sees when there is something to remove (first_end_ms), and removes so many a
 * command, through kv__change_row as any delete. A put does not look at the row that it replaces, so the end of that
 * one may stay filed until its time comes; then the row does not have this end, and stays. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/metrics.h"
#include "base/mutant.h"

METRIC(key_expired_count, COUNTER, "keys removed after their time to live");

void kv__let_rows_end(struct kv_machine *machine)
{
    if (machine->rows_end) {
        return;
    }
    machine->rows_end = true;
    machine->table_dirty = true;
    machine->store.ops->batch_put(machine->batch, key_rows_end(), BYTES_EMPTY);
    machine->batch_meta = true;
}

uint64_t kv__shard_time(const struct kv_machine *machine, uint32_t shard)
{
    return machine->time_ms + machine->shards[shard].clock_ahead_ms;
}

bool kv__has_ended(const struct kv_machine *machine, uint32_t shard, uint64_t end_ms)
{
    uint64_t now_ms = machine->judged_ms != 0 ? machine->judged_ms : kv__shard_time(machine, shard);
    return end_ms != 0 && end_ms <= now_ms;
}

void kv__set_shard_clock(struct kv_machine *machine, const struct kv_command *command)
{
    uint32_t shard = command->shard;
    struct shard_record *record = &machine->shards[shard];
    uint64_t now_ms = kv__shard_time(machine, shard);
    uint64_t source_ms = machine->time_ms + command->clock_offset_ms;
    if (command->has_clock && record->first_end_ms != 0 && (int64_t)(source_ms - now_ms) > 0) {
        now_ms = MUTANT(ttl_stops_while_frozen) ? now_ms : source_ms;
    }
    /* A prepared transaction finishes as of the shard time at which it was prepared. A shard without expiring keys
     * arrives without its clock. If this group's log time were earlier, the transaction would take a key that it has
     * just written with a TTL for expired. If it were later, the transaction would seem older than it is. */
    const struct txn_entry *entry =
        txn_table_has(&machine->txns, shard) && !MUTANT(prepared_ttl_lost_in_migration)
            ? machine->txns.shards[shard].prepared
            : NULL;
    if (entry != NULL && record->first_end_ms == 0) {
        now_ms = command->has_clock ? source_ms : 0;
    }
    for (; entry != NULL; entry = entry->next) {
        now_ms = entry->number > now_ms ? entry->number : now_ms;
    }
    record->clock_ahead_ms = now_ms - machine->time_ms;
}

uint64_t kv_machine_applied_time_ms(struct kv_machine *machine)
{
    return atomic_load(&machine->applied_time_ms);
}

void kv__file_end(struct kv_machine *machine, uint32_t shard, struct bytes key, uint64_t from_ms,
                  uint64_t to_ms)
{
    struct shard_record *record = &machine->shards[shard];
    struct store_key filed;
    if (from_ms == to_ms) {
        return;
    }
    if (from_ms != 0) {
        key_of_end(shard, from_ms, key, &filed);
        machine->store.ops->batch_delete(machine->batch, store_key_view(&filed));
    }
    if (to_ms != 0) {
        key_of_end(shard, to_ms, key, &filed);
        machine->store.ops->batch_put(machine->batch, store_key_view(&filed), BYTES_EMPTY);
    }
    if (to_ms != 0 && (record->first_end_ms == 0 || to_ms < record->first_end_ms)) {
        record->first_end_ms = to_ms;
        kv__shard_touch(machine, shard);
        machine->table_dirty = true;
    }
    machine->batch_meta = true;
}

int kv__filed_end(struct kv_machine *machine, uint32_t shard, struct bytes key, uint64_t *end_ms)
{
    *end_ms = 0;
    if (machine->shards[shard].first_end_ms == 0) {
        return 0; /* no row of the shard ends: nothing is looked up */
    }
    struct kv_row_view row;
    int error = kv__row_get(machine, shard, key, &row);
    if (error == 0) {
        *end_ms = row.filed_ms;
        kv__row_release(machine, &row);
    }
    return error;
}

/* ---- removing -------------------------------------------------------------------------------- */

/* The ends that are over, first those that were first, as (u64 end, sized key) in `out`; and when the next one is. */
static int gather_ended(struct kv_machine *machine, uint32_t shard, struct buf *out,
                        uint64_t *next_ms)
{
    const struct store_ops *ops = machine->store.ops;
    uint64_t now_ms = kv__shard_time(machine, shard);
    struct store_key from;
    struct store_key to;
    key_range(KEY_SPACE_END, shard, &from, &to);
    /* What was removed before leaves tombstones: starting behind them keeps a command's cost even. */
    key_of_end(shard, machine->shards[shard].first_end_ms, BYTES_EMPTY, &from);
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&from), store_key_view(&to));
    int error = 0;
    *next_ms = 0;
    for (uint32_t i = 0; error == 0 && ops->iterator_valid(iterator); i++) {
        uint64_t end_ms = 0;
        struct bytes key;
        if (!key_parse_end(ops->iterator_key(iterator), &end_ms, &key)) {
            error = ERR_CORRUPT;
        } else if (end_ms > now_ms || i == KV_ENDED_ROWS_MAX) {
            *next_ms = end_ms;
            break;
        } else {
            put_u64(out, end_ms);
            put_sized(out, key);
            ops->iterator_next(iterator);
        }
    }
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

/* `bytes`: how much was read for it. */
static int remove_ended(struct kv_machine *machine, uint32_t shard, struct bytes key,
                        uint64_t end_ms, uint64_t *bytes)
{
    struct kv_row_view row;
    int error = kv__row_get(machine, shard, key, &row);
    if (error != 0) {
        return error;
    }
    if (row.filed_ms == end_ms || MUTANT(old_ttl_deletes_new_value)) {
        (void)kv__change_row(machine, &(struct kv_row_change){.kind = KV_ROW_DELETE,
                                                              .shard = shard,
                                                              .key = key,
                                                              .filed_ms = end_ms,
                                                              .ended = true});
        metric_add(&key_expired_count, 1);
    } else {
        kv__file_end(machine, shard, key, end_ms, 0); /* it was put anew since */
    }
    *bytes += row.pinned.bytes.size;
    kv__row_release(machine, &row);
    return 0;
}

int kv__apply_remove_ended(struct kv_machine *machine, const struct kv_command *command,
                           int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    *answer = record == NULL ? ERR_SHARD_RANGE : 0;
    if (record == NULL || record->state != SHARD_SERVING || record->first_end_ms == 0) {
        return 0; /* it has left meanwhile */
    }
    /* The overlay borrows the keys until it is written, which is before the next command of this kind. */
    buf_clear(&machine->ended);
    uint64_t next_ms = 0;
    int error = gather_ended(machine, command->shard, &machine->ended, &next_ms);
    struct reader reader = reader_of(buf_view(&machine->ended));
    uint64_t bytes = 0;
    uint64_t locked_ms =
        0; /* the first end of a key that a transaction has locked: it has to stay for now */
    while (error == 0 && reader_left(&reader) > 0) {
        uint64_t end_ms = get_u64(&reader);
        struct bytes key = get_sized(&reader, KEY_BYTES_MAX);
        if (machine->txns.prepared_count > 0 &&
            txn_table_lock(&machine->txns, command->shard, key) != TXN_FREE) {
            locked_ms = locked_ms != 0 ? locked_ms : end_ms;
            continue;
        }
        if (bytes > KV_ENDED_BYTES_MAX) {
            next_ms = end_ms;
            break;
        }
        error = remove_ended(machine, command->shard, key, end_ms, &bytes);
    }
    record->first_end_ms = locked_ms != 0 ? locked_ms : next_ms;
    *answer = locked_ms != 0 ? ERR_BUSY : 0;
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    return error;
}

/* A put without a TTL leaves the former expiry time of its key in the index, and a delete leaves first_end_ms set. This
 * drops such entries up to the first that is valid, so that a shard without expiring keys is seen to have none. */
int kv__apply_prune_ends(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    *answer = record == NULL ? ERR_SHARD_RANGE : 0;
    if (record == NULL || record->state != SHARD_SERVING || record->first_end_ms == 0) {
        return 0;
    }
    const struct store_ops *ops = machine->store.ops;
    struct store_key from;
    struct store_key to;
    key_range(KEY_SPACE_END, command->shard, &from, &to);
    key_of_end(command->shard, record->first_end_ms, BYTES_EMPTY, &from);
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&from), store_key_view(&to));
    uint64_t first_ms = 0;
    uint64_t bytes = 0;
    int error = 0;
    for (uint32_t i = 0; ops->iterator_valid(iterator); i++) {
        struct bytes key;
        struct kv_row_view row;
        error = key_parse_end(ops->iterator_key(iterator), &first_ms, &key) ? 0 : ERR_CORRUPT;
        if (error != 0 || i == KV_ENDED_ROWS_MAX || bytes > KV_ENDED_BYTES_MAX ||
            (error = kv__row_get(machine, command->shard, key, &row)) != 0) {
            break;
        }
        bool valid = row.filed_ms == first_ms;
        bytes += row.pinned.bytes.size;
        kv__row_release(machine, &row);
        if (valid) {
            break;
        }
        kv__file_end(machine, command->shard, key, first_ms, 0);
        first_ms = 0;
        ops->iterator_next(iterator);
    }
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    if (error == 0 && first_ms != record->first_end_ms) {
        record->first_end_ms = first_ms;
        kv__shard_touch(machine, command->shard);
        machine->table_dirty = true;
    }
    return error;
}
