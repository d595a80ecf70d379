/* The store keys of a shard's copy. All range shards share one prefix for their data rows, so only
 * the bounds keep a reader or a deletion away from the rows of a neighbor. Any thread. */
#include "shardkv/machine/ranges/kv_ranges.h"

struct shard_copy kv__copy_of(const struct kv_machine *machine, uint32_t shard,
                              const struct blob *bounds)
{
    uint32_t data_shard = kv__data_shard(machine, shard);
    return (struct shard_copy){shard, data_shard,
                               data_shard == KEY_SHARD_RANGES ? shard_bounds_keys(bounds)
                                                              : KEY_INTERVAL_ALL};
}

struct shard_copy kv__copy(const struct kv_machine *machine, uint32_t shard)
{
    return kv__copy_of(machine, shard,
                       shard < machine->shard_count ? machine->shards[shard].bounds : NULL);
}

void shard_copy_range(struct shard_copy copy, enum key_space space, struct store_key *from,
                      struct store_key *to)
{
    key_range(space, space == KEY_SPACE_DATA ? copy.data_shard : copy.shard, from, to);
    if (space == KEY_SPACE_DATA) {
        key_range_clip(copy.keys, from, to);
    }
}

bool shard_copy_row(struct shard_copy copy, struct bytes row_key, struct store_key *out)
{
    if (row_key.size == 0 || row_key.data[0] != KEY_SPACE_DATA) {
        return key_of_row(copy.shard, row_key, out);
    }
    return key_interval_has(copy.keys, bytes_of(row_key.data + 1, row_key.size - 1)) &&
           key_of_row(copy.data_shard, row_key, out);
}

void kv__sort_buffered_ranges(struct kv_machine *machine, uint32_t shard)
{
    if (kv__data_shard(machine, shard) == KEY_SHARD_RANGES) {
        struct key_span span;
        key_range(KEY_SPACE_DATA, KEY_SHARD_RANGES, &span.from, &span.to);
        kv__shorten(machine, NULL, &span, KV_STEP_ROWS_MAX, false);
    }
}
