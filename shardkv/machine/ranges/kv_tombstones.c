/* See kv_tombstones.h.
 *
 * A tombstone is an interval and a change number in the shard's record, and hides the rows with
 * lower versions. The leader's sweep removes up to 1,024 per log command. These are ordinary
 * deletes, so they maintain the expiry index, key samples and caches. Each step shortens the
 * tombstone. Until the sweep ends:
 *
 * - Reads, writes, quotas: hidden rows are absent. A scan still takes time to skip them.
 * - Snapshots, backups: a view keeps the tombstones that existed when it was pinned.
 * - Watches: the sweep delivers a delete for each key, at most about 100,000 per second and
 *   group. A write to a hidden key first delivers its delete.
 * - Point-in-time recovery: the tombstone is a marker in the change history. The journal stores
 *   it, and a restore applies it.
 * - Splits and merges: tombstones follow their keys.
 * - Migrations, key counts: they wait. The source continues to serve the shard, unless it
 *   is already frozen.
 * - Bulk loads: they fall back to puts. */
#include "shardkv/machine/ranges/kv_tombstones.h"

#include "shardkv/machine/ranges/kv_ranges.h"
#include "shardkv/machine/transaction/txn_chunks.h"
#include "shardkv/machine/watch/kv_markers.h"

enum {
    TOMBSTONES_MAX = 8, /* every read checks them all; a merge may exceed it */
    INTENTS_MAX = 4,
    SWEEP_ROWS_MAX = 1024,
    SWEEP_BYTES_MAX = 4 * 1024 * 1024,
};

/* ---- deleting ---- */

static bool locks_any(const struct txn_entry *entry, struct key_interval keys)
{
    if (entry->chunks != NULL) {
        uint32_t first = txn_chunks_seek(entry->chunks, keys.start);
        return first < entry->step_count && key_interval_has(keys, entry->steps[first].key);
    }
    for (uint32_t i = 0; i < entry->step_count; i++) {
        if (key_interval_has(keys, entry->steps[i].key)) {
            return true;
        }
    }
    return false;
}

static bool is_locked(const struct txn_table *txns, uint32_t shard, struct key_interval keys)
{
    const struct txn_entry *entry = txn_table_first(txns, shard, TXN_ROLE_PREPARED);
    for (; entry != NULL; entry = entry->next) {
        if (locks_any(entry, keys)) {
            return true;
        }
    }
    entry = txn_table_first(txns, shard, TXN_ROLE_RESERVED);
    for (; entry != NULL; entry = entry->next) {
        if (spans_overlap(entry->part.spans, keys)) {
            return true;
        }
    }
    return false;
}

static bool accepts_tombstone(const struct shard_record *record)
{
    bool migrates = record->peer_group != 0 || record->ahead_number != 0 || record->noted_from != 0;
    return !migrates && tombstones_count(record->tombstones) < TOMBSTONES_MAX;
}

static bool has_intent(const struct shard_record *record, struct tombstone wanted)
{
    struct reader reader = tombstones_reader(record->delete_intents);
    for (struct tombstone intent; tombstones_next(&reader, &intent);) {
        if (intent.number == wanted.number && key_interval_equal(intent.keys, wanted.keys)) {
            return true;
        }
    }
    return false;
}

/* Every write advances the shard's version, so the token of an intent that it cancels never returns. */
static uint64_t add_intent(struct kv_machine *machine, uint32_t shard, struct key_interval keys)
{
    struct shard_record *record = &machine->shards[shard];
    if (tombstones_count(record->delete_intents) == INTENTS_MAX) {
        tombstones_shrink_first(&record->delete_intents, KEY_INTERVAL_NONE);
    }
    const struct tombstone intent = {record->version + 1, keys};
    tombstones_add(&record->delete_intents, intent);
    kv__shard_touch(machine, shard);
    return intent.number;
}

static void add_tombstone(struct kv_machine *machine, uint32_t shard, struct key_interval keys)
{
    struct shard_record *record = &machine->shards[shard];
    kv__mark_deletion(machine, shard, keys);
    tombstones_add(&record->tombstones, (struct tombstone){record->version, keys});
    tombstones_remove_overlapping(&record->delete_intents, keys);
    last_changes_note_all(machine->last_changes);
    kv__barriers_note_tombstone(machine, shard);
    machine->table_dirty = true;
}

void kv__delete_range(struct kv_machine *machine, uint32_t shard, const struct txn_part *part,
                      struct op_result *result)
{
    const struct shard_record *record = &machine->shards[shard];
    struct bytes spans = part->spans;
    struct lock_span span;
    bool is_valid = span_next(&spans, &span);
    ASSERT(is_valid);
    const struct key_interval keys = {span.start, span.end};
    if (record->bounds == NULL) {
        result->error = ERR_INVALID;
    } else if (!key_interval_covers(shard_bounds_keys(record->bounds), keys)) {
        result->error = ERR_SHARD_RANGE;
    } else if (accepts_tombstone(record) && part->epoch == 0) {
        result->version = add_intent(machine, shard, keys);
    } else if (accepts_tombstone(record) &&
               has_intent(record, (struct tombstone){part->epoch, keys}) &&
               !is_locked(&machine->txns, shard, keys)) {
        add_tombstone(machine, shard, keys);
    } else {
        result->error = ERR_VERSION_MISMATCH;
    }
}

void kv__cancel_intents(struct kv_machine *machine, uint32_t shard, struct bytes key)
{
    struct blob **intents = &machine->shards[shard].delete_intents;
    if (!tombstones_hide(*intents, key, 0)) {
        return;
    }
    struct buf next = {0};
    buf_append_bytes(&next, key);
    put_u8(&next, 0);
    tombstones_remove_overlapping(intents, (struct key_interval){key, buf_view(&next)});
    buf_deinit(&next);
}

void kv__transfer_tombstones(struct kv_machine *machine, const struct key_transfer *transfer)
{
    struct shard_record *from = &machine->shards[transfer->from];
    struct shard_record *to = &machine->shards[transfer->to];
    struct blob *former = from->tombstones;
    from->tombstones = NULL;
    tombstones_add_within(&from->tombstones, former, shard_bounds_keys(from->bounds));
    tombstones_add_within(&to->tombstones, former, transfer->keys);
    blob_unref(former);
    tombstones_clear(&from->delete_intents);
    tombstones_clear(&to->delete_intents);
}

/* ---- sweeping ---- */

struct sweep {
    uint64_t number;    /* the tombstone's */
    struct buf *hidden; /* { u64 expiry time, sized key } */
    size_t rows;
    size_t bytes;
    struct buf next_key; /* where the next step starts; empty: not reached yet */
};

static int read_page(const struct store *store, const struct key_span *page, struct sweep *sweep)
{
    const struct store_ops *ops = store->ops;
    struct store_iterator *iterator = ops->iterator_create(
        store->store, NULL, store_key_view(&page->from), store_key_view(&page->to));
    int error = 0;
    for (; error == 0 && ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
        struct bytes key = ops->iterator_key(iterator);
        key = bytes_of(key.data + KEY_PREFIX_BYTES, key.size - KEY_PREFIX_BYTES);
        if (sweep->rows == SWEEP_ROWS_MAX || sweep->bytes >= SWEEP_BYTES_MAX) {
            buf_append_bytes(&sweep->next_key, key);
            break;
        }
        struct data_row row = {0};
        error = data_row_decode(ops->iterator_value(iterator), &row);
        if (error == 0 && row.version < sweep->number) {
            put_u64(sweep->hidden, row.end_ms);
            put_sized(sweep->hidden, key);
        }
        sweep->rows++;
        sweep->bytes += key.size + row.value.size;
    }
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

/* Pages differ between replicas, so they must not affect where the step ends. */
static int find_hidden(struct kv_machine *machine, struct key_interval keys, struct sweep *sweep)
{
    struct key_span rest;
    key_range(KEY_SPACE_DATA, KEY_SHARD_RANGES, &rest.from, &rest.to);
    key_range_clip(keys, &rest.from, &rest.to);
    int error = 0;
    while (error == 0 && sweep->next_key.size == 0 &&
           bytes_compare(store_key_view(&rest.from), store_key_view(&rest.to)) < 0) {
        struct key_span page;
        key_span_copy(&page, &rest);
        kv__shorten(machine, NULL, &page, SWEEP_ROWS_MAX + 1, false);
        error = read_page(&machine->store, &page, sweep);
        store_key_set(&rest.from, store_key_view(&page.to));
    }
    return error;
}

/* It ignores locks: each is newer than the tombstone, so its transaction has found the key absent. */
int kv__apply_sweep(struct kv_machine *machine, const struct kv_command *command)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL || !shard_record_sweeps(record)) {
        return 0;
    }
    struct reader list = tombstones_reader(record->tombstones);
    struct tombstone first;
    if (!tombstones_next(&list, &first)) {
        return ERR_CORRUPT;
    }
    buf_clear(&machine->ended); /* the overlay borrows the keys until the next barrier */
    struct sweep sweep = {.number = first.number, .hidden = &machine->ended};
    kv__sort_buffered_ranges(machine, command->shard);
    int error = find_hidden(machine, first.keys, &sweep);
    if (error == 0) {
        struct kv_row_change change = {
            .kind = KV_ROW_DELETE, .shard = command->shard, .swept = true};
        for (struct reader rows = reader_of(buf_view(sweep.hidden)); reader_left(&rows) > 0;) {
            change.filed_ms = get_u64(&rows);
            change.key = get_sized(&rows, KEY_BYTES_MAX);
            (void)kv__change_row(machine, &change);
        }
        bool is_done = sweep.next_key.size == 0;
        first.keys.start = buf_view(&sweep.next_key);
        tombstones_shrink_first(&record->tombstones, is_done ? KEY_INTERVAL_NONE : first.keys);
        kv__shard_touch(machine, command->shard);
        machine->table_dirty |= is_done;
    }
    buf_deinit(&sweep.next_key);
    return error;
}
