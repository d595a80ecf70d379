/* The rows of a Kv.Fill, packed: (sized key, sized value)..., by strictly ascending keys. Pure. */
#ifndef PROTO_FILL_ROWS_H
#define PROTO_FILL_ROWS_H

#include "base/codec.h"
#include "base/error.h"
#include "proto/ranges/shard_map.h"

enum {
    /* Rows count with this beside their keys and values: no less than a table needs for one. */
    FILL_ROW_OVERHEAD_BYTES = 32,
    /* Counted so. A table of them, with its index and filter, fits an entry of the log, unless their keys are huge. */
    FILL_BYTES_MAX = 10 * 1024 * 1024,
    FILL_CALLS_MAX =
        4, /* at one leader at a time, who has each in memory several times; over it ERR_BUSY */
};

struct fill_row {
    struct bytes key;
    struct bytes value;
};

static inline size_t fill_row_bytes(struct fill_row row)
{
    return row.key.size + row.value.size + FILL_ROW_OVERHEAD_BYTES;
}

void fill_rows_put(struct buf *rows, struct fill_row row);
/* Views. False: no row is left, or with reader->failed: what is left is none. */
bool fill_rows_next(struct reader *reader, struct fill_row *out);

struct fill_rows {
    struct bytes packed;
    uint32_t shard;
    uint64_t count; /* > 0 */
    struct bytes first_key, last_key;
    uint32_t prefix_count; /* of the map by which they were checked */
};
/* Fills in the rest from `packed`. ERR_PROTOCOL, ERR_TOO_LARGE; ERR_INVALID: there are none, they do not ascend, or one
 * is not of `shard` or has not the prefix. ERR_SHARD_RANGE: a range or an ordered prefix puts a key into another shard.
 * *why: for people; static storage. */
int fill_rows_check(struct fill_rows *rows, const struct shard_map *map, struct bytes prefix,
                    const char **why) MUST_USE;

#endif
