/* Redis's compact arrays, each of which is stored as one RDB string. Sizes are little-endian.
 *
 *   listpack  u32 size, u16 count, items, 0xff; an item ends with its own size
 *   ziplist   u32 size, u32 offset of the last item, u16 count, items, 0xff; an item starts with the size
 *             of the previous one
 *   intset    u32 width, u32 count, ascending integers
 *
 * A u16 count of 65535 means that the count is unknown. */
#ifndef REDIS_RDB_PACKED_H
#define REDIS_RDB_PACKED_H

#include "gateway/redis/rdb/input.h"
#include "proto/counter.h"

enum packing { PACKING_NONE, PACKING_LISTPACK, PACKING_ZIPLIST, PACKING_INTSET };

struct packed {
    struct rdb_input *input;
    enum packing packing;
    const uint8_t *at;
    const uint8_t *end;
    uint64_t declared_count; /* UINT64_MAX: unknown */
    uint64_t read_count;
    size_t item_size; /* ziplist: of the previous item; intset: of every item */
    size_t last_size; /* ziplist: of the last item, according to the header */
    int64_t previous; /* intset */
};

struct packed_item {
    struct bytes text; /* `data` is NULL for an integer */
    int64_t integer;
};

struct packed_digits {
    uint8_t bytes[COUNTER_BYTES_MAX];
};

/* Reads the next string of the input into RDB_BUFFER_VALUE. */
struct packed packed_open(struct rdb_input *input, enum packing packing);
/* At the end, it also checks the header. */
bool packed_has_more(const struct packed *packed);
struct packed_item packed_next(struct packed *packed);
struct bytes packed_text(struct packed *packed, struct packed_digits *digits);
int64_t packed_integer(struct packed *packed);

/* Appends a listpack to `out`, as an RDB string. */
struct listpack_writer {
    struct buf *out;
    size_t start;
    uint64_t count;
    bool pads; /* see encode_trailer */
    bool padding_matters;
};
struct listpack_writer listpack_begin(struct buf *out, bool pads);
void listpack_put_text(struct listpack_writer *writer, struct bytes text);
void listpack_put_integer(struct listpack_writer *writer, uint64_t bits); /* two's complement */
void listpack_end(const struct listpack_writer *writer);

#endif
