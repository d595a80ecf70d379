/* See range_stats.h. */
#include "proto/ranges/range_stats.h"

#include "proto/limits.h"

/* Sums over all shards and replicas must not overflow. */
#define FIGURE_MAX (UINT64_C(1) << 46)

void range_stats_put(struct buf *out, const struct range_stats *stats)
{
    struct buf record = {0};
    put_varint(&record, stats->shard);
    put_varint(&record, stats->version);
    put_u8(&record, stats->has_size);
    put_varint(&record, stats->bytes);
    put_varint(&record, stats->load);
    put_varint(&record, stats->sequential_load);
    put_u8(&record, (uint8_t)stats->order);
    for (size_t i = 0; i < SPLIT_KINDS; i++) {
        put_sized(&record, stats->split_keys[i]);
    }
    put_sized(out, buf_view(&record));
    buf_deinit(&record);
}

static uint64_t get_at_most(struct reader *reader, uint64_t max)
{
    uint64_t value = get_varint(reader);
    return value < max ? value : max;
}

bool range_stats_next(struct reader *reader, struct range_stats *out)
{
    if (reader_left(reader) == 0) {
        return false;
    }
    struct reader record = reader_of(get_sized(reader, MESSAGE_BYTES_MAX));
    out->shard = (uint32_t)get_at_most(&record, SHARD_COUNT_MAX);
    out->version = get_varint(&record);
    out->has_size = get_u8(&record) != 0;
    out->bytes = get_at_most(&record, FIGURE_MAX);
    out->load = get_at_most(&record, UINT32_MAX);
    out->sequential_load = get_at_most(&record, out->load);
    uint8_t order = get_u8(&record);
    out->order = order <= WRITES_DESCENDING ? (enum write_order)order : WRITES_UNORDERED;
    for (size_t i = 0; i < SPLIT_KINDS; i++) {
        out->split_keys[i] = get_sized(&record, KEY_BYTES_MAX);
    }
    return !reader->failed && !record.failed && out->shard < SHARD_COUNT_MAX;
}
