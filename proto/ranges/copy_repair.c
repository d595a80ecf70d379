/* See copy_repair.h. Repairs have a fixed size, which allows a binary search. */
#include "proto/ranges/copy_repair.h"

enum { REPAIR_BYTES = 2 * sizeof(uint64_t) + 3 * sizeof(uint32_t) };

void copy_repair_encode(const struct copy_repair *repair, struct buf *out)
{
    put_u64(out, repair->group);
    put_u32(out, repair->shard);
    put_u64(out, repair->number);
    put_u32(out, repair->to);
    put_u32(out, repair->scratch);
}

bool copy_repair_next(struct reader *reader, struct copy_repair *out)
{
    out->group = get_u64(reader);
    out->shard = get_u32(reader);
    out->number = get_u64(reader);
    out->to = get_u32(reader);
    out->scratch = get_u32(reader);
    return !reader->failed;
}

/* The offset of the first repair that is not before this copy's. */
static size_t seek(struct bytes repairs, uint64_t group, uint32_t shard)
{
    size_t low = 0;
    size_t high = repairs.size / REPAIR_BYTES;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        const uint8_t *at = repairs.data + middle * REPAIR_BYTES;
        if (load_u64(at) != group ? load_u64(at) < group : load_u32(at + sizeof(group)) < shard) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low * REPAIR_BYTES;
}

struct reader copy_repairs_find(const struct shard_map *map, uint64_t group, uint32_t shard)
{
    size_t start = seek(map->repairs, group, shard);
    size_t end = seek(map->repairs, group, shard + 1);
    return reader_of(start < end ? bytes_of(map->repairs.data + start, end - start) : BYTES_EMPTY);
}
