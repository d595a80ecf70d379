/* The primitives of format.h, for the writer. */
#ifndef REDIS_RDB_OUTPUT_H
#define REDIS_RDB_OUTPUT_H

#include "gateway/redis/rdb/format.h"
#include "gateway/redis/rdb/writer.h"

enum { RDB_PART_LEAVES = 64, RDB_PART_BYTES = 256 * 1024 };

void rdb__put_length(struct buf *out, uint64_t length);
void rdb__put_string(struct buf *out, struct bytes string);

uint8_t rdb__stream_encoding(struct tx *tx, struct object *object);
/* As rdb_put_object, after the key. */
bool rdb__put_stream(struct buf *out, struct tx *tx, struct object *object,
                     struct rdb_cursor *cursor);

#endif
