/* The size and the first STORE_HEAD_BYTES of large values in the store below a write buffer. RocksDB
 * can read a value only as a whole, but many operations need only the version at its start.
 *
 * It is separate from the row cache, so that reads of small rows evict nothing. It takes about
 * 1 MiB from the first large value on. Its owner has the obligations listed in row_cache.h.
 * Thread-safe. */
#ifndef SHARDKV_STORE_MEMORY_VALUE_HEADS_H
#define SHARDKV_STORE_MEMORY_VALUE_HEADS_H

#include "shardkv/store/store.h"

enum { VALUE_HEADS_BYTES_MIN = 16 * 1024 };

struct value_heads;

struct value_heads *value_heads_create(uint64_t seed); /* gives */
void value_heads_destroy(struct value_heads *cache);

/* False: not cached. gives out->copy. */
bool value_heads_get(struct value_heads *cache, struct bytes key, struct store_value *out);

/* As the functions of row_cache.h. Smaller values are not added. */
uint64_t value_heads_epoch(const struct value_heads *cache);
void value_heads_add(struct value_heads *cache, uint64_t epoch, struct bytes key,
                     struct bytes value);
void value_heads_written(struct value_heads *cache, const struct store_row *const *rows,
                         size_t count);
void value_heads_clear(struct value_heads *cache);

#endif
