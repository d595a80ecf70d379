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
 * one may stay filed until the leader finds it (expiry_index.h) or its time comes; the row stays in either case.
 *
 * From cluster version 0.4, while the change log is on, a write first removes its key's expired
 * row, so that watchers see the expiry. That change belongs to the write's transaction. A plain
 * put then reads its row, but only while the shard has expired rows to remove. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "proto/keys/key_conventions.h"
#include "shardkv/machine/expiry_index.h"
#include "shardkv/machine/ranges/kv_ranges.h"
#include "shardkv/machine/ranges/kv_tombstones.h"

METRIC(key_expired_count, COUNTER, "keys removed because their TTL expired");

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
    bool brings_clock = record->first_end_ms != 0 || record->bounds != NULL;
    if (command->has_clock && brings_clock && (int64_t)(source_ms - now_ms) > 0) {
        now_ms = MUTANT(ttl_stops_while_frozen) ? now_ms : source_ms;
    }
    /* A prepared transaction finishes as of the shard time at which it was prepared. A shard without expiring keys
     * arrives without its clock. If this group's log time were earlier, the transaction would take a key that it has
     * just written with a TTL for expired. If it were later, the transaction would seem older than it is. */
    const struct txn_entry *entry =
        txn_table_has(&machine->txns, shard) && !MUTANT(prepared_ttl_lost_in_migration)
            ? machine->txns.shards[shard].prepared
            : NULL;
    if (entry != NULL && !brings_clock) {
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
        key_gaps_put(machine->gaps, store_key_view(&filed));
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
    int error = kv__row_get_header(machine, shard, key, &row);
    if (error == 0) {
        *end_ms = row.filed_ms;
        kv__row_release(machine, &row);
    }
    return error;
}

/* ---- removing -------------------------------------------------------------------------------- */

struct ended {
    uint64_t now_ms;
    struct buf *out; /* the entries that have expired, oldest first, as (u64 end, sized key) */
    uint32_t count;
    uint64_t next_ms; /* of the entry after them; 0: there is none */
};

/* expiry_entry_fn */
static bool gather_ended(void *context, uint64_t end_ms, struct bytes key)
{
    struct ended *ended = context;
    if (end_ms > ended->now_ms || ended->count++ == KV_ENDED_ROWS_MAX) {
        ended->next_ms = end_ms;
        return false;
    }
    put_u64(ended->out, end_ms);
    put_sized(ended->out, key);
    return true;
}

/* For watchers. It is a copy, because the deletion frees a row that this batch has written. */
static struct bytes former_value(struct kv_machine *machine, const struct kv_row_change *change,
                                 struct bytes stored, uint8_t copy[KEY_EXPIRED_VALUE_BYTES])
{
    if (!machine->keeps_changes || machine->stamp.time_us == 0) {
        return BYTES_EMPTY; /* entries below level 0.4 keep no former value */
    }
    const struct overlay_row *written = overlay_find(&machine->overlay, change->shard, change->key);
    struct data_row row = {0};
    if (written != NULL) {
        row.value = written->value;
    } else if (data_row_decode(stored, &row) != 0) {
        return BYTES_EMPTY;
    }
    size_t size = min_of(row.value.size, KEY_EXPIRED_VALUE_BYTES);
    return size > 0 ? bytes_of(memcpy(copy, row.value.data, size), size) : BYTES_EMPTY;
}

/* `change` has the row and its filed end. `bytes`: how much was read for it. */
static int remove_ended(struct kv_machine *machine, struct kv_row_change change, uint64_t *bytes)
{
    struct kv_row_view row;
    uint8_t value[KEY_EXPIRED_VALUE_BYTES];
    int error = kv__row_get(machine, change.shard, change.key, &row);
    if (error != 0) {
        return error;
    }
    if (row.filed_ms == change.filed_ms || MUTANT(old_ttl_deletes_new_value)) {
        change.kind = KV_ROW_DELETE;
        change.ended = true;
        change.value = former_value(machine, &change, row.pinned.bytes, value);
        (void)kv__change_row(machine, &change);
        metric_add(&key_expired_count, 1);
    } else { /* it has been overwritten */
        kv__file_end(machine, change.shard, change.key, change.filed_ms, 0);
    }
    *bytes += row.pinned.bytes.size;
    kv__row_release(machine, &row);
    return 0;
}

int kv__remove_if_ended(struct kv_machine *machine, const struct kv_row_change *write)
{
    if (!machine->keeps_changes) {
        return 0;
    }
    int error = kv__remove_if_hidden(machine, write);
    if (error != 0 || machine->block_level < NODE_LEVEL_V0_4 ||
        !kv__has_ended(machine, write->shard, machine->shards[write->shard].first_end_ms)) {
        return error;
    }
    struct kv_row_change change = *write;
    uint64_t bytes = 0;
    error = kv__filed_end(machine, change.shard, change.key, &change.filed_ms);
    if (error != 0 || !kv__has_ended(machine, change.shard, change.filed_ms)) {
        return error;
    }
    return remove_ended(machine, change, &bytes);
}

int kv__apply_remove_ended(struct kv_machine *machine, const struct kv_command *command,
                           int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    *answer = record == NULL ? ERR_SHARD_RANGE : 0;
    if (record == NULL || !shard_record_expires_rows(record)) {
        return 0; /* it has left meanwhile */
    }
    /* The overlay borrows the keys until it is written, which is before the next command of this kind. */
    buf_clear(&machine->ended);
    struct ended ended = {.now_ms = kv__shard_time(machine, command->shard),
                          .out = &machine->ended};
    int error = kv__visit_ends(machine, command->shard, gather_ended, &ended);
    uint64_t next_ms = ended.next_ms;
    struct reader reader = reader_of(buf_view(&machine->ended));
    uint64_t bytes = 0;
    uint64_t locked_ms =
        0; /* the first end of a key that a transaction has locked: it has to stay for now */
    while (error == 0 && reader_left(&reader) > 0) {
        uint64_t end_ms = get_u64(&reader);
        struct bytes key = get_sized(&reader, KEY_BYTES_MAX);
        if (kv__pass_expiry(machine, command->shard, end_ms, key)) {
            continue;
        }
        if (machine->txns.prepared_count > 0 &&
            txn_table_lock(&machine->txns, command->shard, key) != TXN_FREE) {
            locked_ms = locked_ms != 0 ? locked_ms : end_ms;
            continue;
        }
        if (bytes > KV_ENDED_BYTES_MAX) {
            next_ms = end_ms;
            break;
        }
        struct kv_row_change change = {.shard = command->shard, .key = key, .filed_ms = end_ms};
        error = remove_ended(machine, change, &bytes);
    }
    record->first_end_ms = locked_ms != 0 ? locked_ms : next_ms;
    kv__cover_donor_expiries(machine, command->shard);
    *answer = locked_ms != 0 ? ERR_BUSY : 0;
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    return error;
}

struct pruning {
    struct kv_machine *machine;
    uint32_t shard;
    uint32_t count;
    uint64_t bytes;
    uint64_t first_ms; /* of the first entry that stays; 0: none does */
    int error;
};

/* expiry_entry_fn */
static bool prune_end(void *context, uint64_t end_ms, struct bytes key)
{
    struct pruning *pruning = context;
    struct kv_row_view row;
    pruning->first_ms = end_ms;
    if (pruning->count++ == KV_ENDED_ROWS_MAX || pruning->bytes > KV_ENDED_BYTES_MAX ||
        (pruning->error = kv__row_get(pruning->machine, pruning->shard, key, &row)) != 0) {
        return false;
    }
    bool valid = row.filed_ms == end_ms;
    pruning->bytes += row.pinned.bytes.size;
    kv__row_release(pruning->machine, &row);
    if (!valid) {
        kv__file_end(pruning->machine, pruning->shard, key, end_ms, 0);
        pruning->first_ms = 0;
    }
    return !valid;
}

/* A put without a TTL leaves the former expiry time of its key in the index, and a delete leaves first_end_ms set. This
 * drops such entries up to the first that is valid, so that a shard without expiring keys is seen to have none. */
int kv__apply_prune_ends(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    *answer = record == NULL ? ERR_SHARD_RANGE : 0;
    if (record == NULL || record->state != SHARD_SERVING || record->first_end_ms == 0 ||
        record->inheritance.partner != 0) {
        return 0;
    }
    struct pruning pruning = {.machine = machine, .shard = command->shard};
    int error = kv__visit_ends(machine, command->shard, prune_end, &pruning);
    error = error != 0 ? error : pruning.error;
    if (error == 0 && pruning.first_ms != record->first_end_ms) {
        record->first_end_ms = pruning.first_ms;
        kv__shard_touch(machine, command->shard);
        machine->table_dirty = true;
    }
    return error;
}
