/* See kv_rewind.h. */
#include "shardkv/machine/migration/kv_rewind.h"

#include "base/codec.h"
#include "proto/etcd/prefix.h"

void kv__rewind_note(struct kv_machine *machine, uint32_t shard)
{
    /* Only groups of cluster version 0.4 are ever in this state. */
    if (machine->is_recovering && !shard_map_is_range(machine->map, shard)) {
        put_u32(&machine->rewound_shards, shard);
    }
}

static int read_head(struct kv_machine *machine, const struct kv_row_change *at,
                     struct etcd_head *head, bool *found)
{
    struct kv_row_view row;
    int error = kv__row_get(machine, at->shard, at->key, &row);
    *found = error == 0 && row.found && row.filed_ms == 0 && etcd_head_decode(row.row.value, head);
    kv__row_release(machine, &row);
    return error;
}

static void set_marked(struct kv_row_change *change, struct etcd_head head, struct buf *value)
{
    head.is_rewound = true;
    etcd_head_encode(&head, value);
    change->kind = KV_ROW_APPEND; /* to an empty base, which copies the value */
    change->value = buf_view(value);
}

static int mark_head(struct kv_machine *machine, uint32_t shard, struct bytes name)
{
    struct buf key = {0};
    struct buf value = {0};
    struct etcd_head head;
    bool found;
    etcd_row_key(name, ETCD_ROW_HEAD, 0, &key);
    /* Watchers must not see a change to a copy that may prove stale. They get a gap instead. */
    struct kv_row_change change = {
        .shard = shard, .key = buf_view(&key), .skips_log = machine->shards[shard].is_suspect};
    int error = read_head(machine, &change, &head, &found);
    if (found) {
        set_marked(&change, head, &value);
        (void)kv__change_row(machine, &change);
        error = kv__write_overlay(machine); /* it borrows the key */
        machine->table_dirty = true;
    }
    buf_deinit(&key);
    buf_deinit(&value);
    return error;
}

/* Replaces `key` with the prefix of the first keyspace after it. Empty: there is none. */
static int seek_keyspace(struct kv_machine *machine, uint32_t shard, struct buf *key)
{
    const struct store_ops *ops = machine->store.ops;
    struct key_span span;
    key_of_data(shard, buf_view(key), &span.from);
    key_of_data(shard, bytes_of_string(ETCD_ALL_KEYSPACES "\xff"), &span.to);
    struct store_iterator *rows = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&span.from), store_key_view(&span.to));
    for (buf_clear(key); ops->iterator_valid(rows); ops->iterator_next(rows)) {
        struct bytes stored = ops->iterator_key(rows);
        struct bytes name = etcd_keyspace_of(
            bytes_of(stored.data + KEY_PREFIX_BYTES, stored.size - KEY_PREFIX_BYTES));
        if (name.size > 0) {
            etcd_row_prefix(name, key);
            break;
        }
    }
    int error = ops->iterator_error(rows);
    ops->iterator_destroy(rows);
    return error;
}

static int mark_shard(struct kv_machine *machine, uint32_t shard)
{
    struct buf prefix = {0};
    buf_append_bytes(&prefix, bytes_of_string(ETCD_ALL_KEYSPACES));
    int error = seek_keyspace(machine, shard, &prefix);
    while (error == 0 && prefix.size > 0) {
        error = mark_head(machine, shard, etcd_keyspace_of(buf_view(&prefix)));
        prefix.data[prefix.size - 1]++;
        error = error != 0 ? error : seek_keyspace(machine, shard, &prefix);
    }
    buf_deinit(&prefix);
    return error;
}

int kv__rewind_mark_heads(struct kv_machine *machine)
{
    struct reader shards = reader_of(buf_view(&machine->rewound_shards));
    int error = 0;
    while (error == 0 && reader_left(&shards) > 0) {
        uint32_t shard = get_u32(&shards);
        error = machine->shards[shard].state == SHARD_SERVING ? mark_shard(machine, shard) : 0;
    }
    buf_deinit(&machine->rewound_shards);
    return error;
}

int kv__rewind_keep_mark(struct kv_machine *machine, struct kv_row_change *change,
                         struct buf *value)
{
    struct etcd_head next;
    struct etcd_head stored;
    struct bytes name;
    enum etcd_row_kind kind;
    uint64_t number;
    bool found;
    if (!etcd_row_parse(change->key, &name, &kind, &number) || kind != ETCD_ROW_HEAD ||
        !etcd_head_decode(change->value, &next)) {
        return 0;
    }
    int error = read_head(machine, change, &stored, &found);
    if (found && stored.is_rewound && stored.epoch == next.epoch) {
        set_marked(change, next, value);
    }
    return error;
}
