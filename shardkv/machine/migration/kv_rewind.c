/* See kv_rewind.h. */
#include "shardkv/machine/migration/kv_rewind.h"

#include "base/codec.h"
#include "proto/keys/key_conventions.h"

void kv__rewind_note(struct kv_machine *machine, uint32_t shard)
{
    /* Only groups of cluster version 0.4 are ever in this state. */
    if (machine->is_recovering && !shard_map_is_range(machine->map, shard)) {
        put_u32(&machine->rewound_shards, shard);
    }
}

/* Empty: the row is absent, or has a TTL, which no head has. */
static struct bytes head_in(const struct kv_row_view *row)
{
    return row->found && row->filed_ms == 0 ? row->row.value : BYTES_EMPTY;
}

static void set_value(struct kv_row_change *change, const struct buf *value)
{
    change->kind = KV_ROW_APPEND; /* to an empty base, which copies the value */
    change->value = buf_view(value);
}

static int mark_head(struct kv_machine *machine, const struct key_marking *marking, uint32_t shard,
                     struct bytes key)
{
    struct buf value = {0};
    struct kv_row_view row;
    int error = kv__row_get(machine, shard, key, &row);
    bool found = error == 0 && marking->mark(head_in(&row), &value);
    kv__row_release(machine, &row);
    if (found) {
        /* Watchers must not see a change to a copy that may prove stale. They get a gap instead. */
        struct kv_row_change change = {
            .shard = shard, .key = key, .skips_log = machine->shards[shard].is_suspect};
        set_value(&change, &value);
        (void)kv__change_row(machine, &change);
        error = kv__write_overlay(machine); /* it borrows the key */
        machine->table_dirty = true;
    }
    buf_deinit(&value);
    return error;
}

/* Replaces `key` with the first keyspace after it. Empty: there is none. */
static int seek_keyspace(struct kv_machine *machine, const struct key_marking *marking,
                         uint32_t shard, struct buf *key)
{
    const struct store_ops *ops = machine->store.ops;
    struct key_span span;
    key_of_data(shard, buf_view(key), &span.from);
    key_of_data(shard, marking->keys.end, &span.to);
    struct store_iterator *rows = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&span.from), store_key_view(&span.to));
    for (buf_clear(key); ops->iterator_valid(rows); ops->iterator_next(rows)) {
        struct bytes stored = ops->iterator_key(rows);
        struct bytes keyspace = marking->keyspace_of(
            bytes_of(stored.data + KEY_PREFIX_BYTES, stored.size - KEY_PREFIX_BYTES));
        if (keyspace.size > 0) {
            buf_append_bytes(key, keyspace);
            break;
        }
    }
    int error = ops->iterator_error(rows);
    ops->iterator_destroy(rows);
    return error;
}

static int mark_shard(struct kv_machine *machine, const struct key_marking *marking, uint32_t shard)
{
    struct buf key = {0};
    buf_append_bytes(&key, marking->keys.start);
    int error = seek_keyspace(machine, marking, shard, &key);
    while (error == 0 && key.size > 0) {
        buf_append_bytes(&key, marking->head_suffix);
        error = mark_head(machine, marking, shard, buf_view(&key));
        key.size -= marking->head_suffix.size;
        key.data[key.size - 1]++;
        error = error != 0 ? error : seek_keyspace(machine, marking, shard, &key);
    }
    buf_deinit(&key);
    return error;
}

int kv__rewind_mark_heads(struct kv_machine *machine)
{
    struct reader shards = reader_of(buf_view(&machine->rewound_shards));
    int error = 0;
    while (error == 0 && reader_left(&shards) > 0) {
        uint32_t shard = get_u32(&shards);
        for (size_t i = 0; error == 0 && key_conventions[i] != NULL; i++) {
            const struct key_marking *marking = key_conventions[i]->marking;
            if (marking != NULL && machine->shards[shard].state == SHARD_SERVING) {
                error = mark_shard(machine, marking, shard);
            }
        }
    }
    buf_deinit(&machine->rewound_shards);
    return error;
}

int kv__rewind_keep_mark(struct kv_machine *machine, struct kv_row_change *change,
                         struct buf *value)
{
    const struct key_marking *marking = key_conventions_marking(change->key);
    if (marking == NULL || !marking->mark(change->value, value)) {
        return 0;
    }
    struct kv_row_view row;
    int error = kv__row_get(machine, change->shard, change->key, &row);
    if (error == 0 && marking->keeps_mark(head_in(&row), change->value)) {
        set_value(change, value);
    } else {
        buf_deinit(value);
    }
    kv__row_release(machine, &row);
    return error;
}
