/* The value of a string key. It is stored in one of two forms:
 *
 *   inline   `data` is the string, and the tree is empty.
 *   chunked  `data` is the u64 length, which exceeds OBJECT_DATA_BYTES_MAX. The tree is not empty.
 *            It maps a big-endian u32 N to the bytes from offset N * STRING_CHUNK_BYTES. A chunk may
 *            be short or missing; the bytes that are not stored are zero.
 *
 * Each function takes a string or a missing key, which reads as empty. Writes create the key, keep
 * its TTL and call object_changed. */
#ifndef REDIS_COMMANDS_STRINGS_VALUE_H
#define REDIS_COMMANDS_STRINGS_VALUE_H

#include "gateway/redis/commands/arguments.h"

#define ERROR_STRING_TOO_LONG "ERR string exceeds maximum allowed size (proto-max-bulk-len)"

enum {
    STRING_BYTES_MAX = 512 * 1024 * 1024,
    /* A change copies its whole chunk, and a transaction keeps every copy until it ends. */
    STRING_CHUNK_BYTES = 2000,
};

size_t string_length(struct tx *tx, struct object *string);
/* Valid until the string changes or the command returns. */
struct bytes string_view(struct tx *tx, struct object *string);
/* Bytes beyond the end read as zero. */
void string_read(struct tx *tx, struct object *string, size_t offset, size_t size, uint8_t *out);
/* Replies with bytes within the string, as a bulk string. */
void string_reply(struct call *call, struct object *string, size_t offset, size_t size);

/* Pads with zeros up to `offset`. The end must not exceed STRING_BYTES_MAX. */
void string_write(struct tx *tx, struct object *string, size_t offset, struct bytes bytes);
/* Replaces a key of any type without reading it, and removes its TTL. */
struct object *string_replace(struct call *call, struct bytes key, struct bytes value);

/* As rank_range_of, except that a `stop` before the beginning selects the first position. */
struct rank_range string_range_of(int64_t start, int64_t stop, uint64_t length);

/* Reads a range in parts, and loads chunks as it reaches them. The string must not change. */
struct string_reader {
    struct tx *tx;
    struct object *string;
    struct tree *chunks; /* NULL if it is inline */
    size_t offset;       /* of the next part */
    size_t end;
    uint64_t rank; /* of the next chunk */
    uint64_t end_rank;
    uint64_t prefetched_rank;
};
struct string_reader string_reader_of(struct tx *tx, struct object *string, size_t offset,
                                      size_t size);
/* False: the range has ended. Bytes beyond the end of the string read as zero. */
bool string_reader_next(struct string_reader *reader, struct bytes *part);

#endif
