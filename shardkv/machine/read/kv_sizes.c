/* See kv_sizes.h. */
#include "shardkv/machine/read/kv_sizes.h"

#include "proto/keys/key_conventions.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/store/space/size_estimate.h"

#include <stdlib.h>

struct kv_sizes {
    struct kv_machine *machine;
    struct size_estimate *estimate;
};

struct kv_sizes *kv_sizes_open(struct kv_machine *machine)
{
    if (kv__gate_enter(machine) != 0) {
        return NULL;
    }
    const struct kv_sizes sizes = {machine, size_estimate_create(&machine->store)};
    return mem_dup(&sizes, sizeof(sizes));
}

void kv_sizes_close(struct kv_sizes *sizes)
{
    if (sizes != NULL) {
        size_estimate_destroy(sizes->estimate);
        kv__gate_leave(sizes->machine);
        free(sizes);
    }
}

uint64_t kv_sizes_of_hash_shard(const struct kv_sizes *sizes, uint32_t shard)
{
    struct store_key from, to;
    key_range(KEY_SPACE_DATA, shard, &from, &to);
    return size_estimate_bytes(sizes->estimate, store_key_view(&from), store_key_view(&to));
}

static void find_rows(struct key_interval keys, struct store_key *from, struct store_key *to)
{
    key_range(KEY_SPACE_DATA, KEY_SHARD_RANGES, from, to);
    key_range_clip(keys, from, to);
}

uint64_t kv_sizes_of_range(const struct kv_sizes *sizes, struct key_interval keys)
{
    struct store_key from, to;
    find_rows(keys, &from, &to);
    return size_estimate_bytes(sizes->estimate, store_key_view(&from), store_key_view(&to));
}

uint64_t kv_sizes_unflushed(const struct kv_sizes *sizes)
{
    struct store_key from, to;
    find_rows(KEY_INTERVAL_ALL, &from, &to);
    return size_estimate_unflushed(sizes->estimate, store_key_view(&from), store_key_view(&to));
}

static struct bytes user_key(struct bytes store_key)
{
    return bytes_of(store_key.data + KEY_PREFIX_BYTES, store_key.size - KEY_PREFIX_BYTES);
}

/* The bound for a median, which is a store key. It may be only the start of a row's key. */
static struct bytes bound_of(const struct store *store, struct bytes median, struct bytes to)
{
    bool needs_key = false;
    struct bytes bound = key_conventions_split_bound(user_key(median), &needs_key);
    if (!needs_key) {
        return bound;
    }
    struct store_iterator *rows = store->ops->iterator_create(store->store, NULL, median, to);
    if (store->ops->iterator_valid(rows)) {
        struct bytes head = key_conventions_split_key(user_key(store->ops->iterator_key(rows)));
        bound.size = bytes_has_prefix(bound, head) ? head.size : bound.size;
    }
    store->ops->iterator_destroy(rows);
    return bound;
}

void kv_sizes_median(const struct kv_sizes *sizes, struct key_interval keys, struct buf *out)
{
    struct store_key from, to;
    struct buf median = {0};
    find_rows(keys, &from, &to);
    size_estimate_median(sizes->estimate, store_key_view(&from), store_key_view(&to), &median);
    buf_clear(out);
    if (median.size > KEY_PREFIX_BYTES) {
        buf_append_bytes(out,
                         bound_of(&sizes->machine->store, buf_view(&median), store_key_view(&to)));
    }
    buf_deinit(&median);
}
