/* Collects the entries of a new tree for tree_fill, without changing any object. The array of records is
 * scratch memory, so the caller must not release scratch memory between additions. */
#ifndef REDIS_COMMANDS_STAGING_H
#define REDIS_COMMANDS_STAGING_H

#include "gateway/redis/storage/tx.h"

#include <string.h>

/* Set `tx`, and zero the rest. */
struct staging {
    struct tx *tx;
    struct tree_record *records;
    size_t count;
    size_t capacity;
    uint8_t *free_at; /* in the newest block of data */
    size_t free_bytes;
};

/* The caller writes the key and then the value to the returned address. */
uint8_t *staging_add(struct staging *staging, size_t key_size, size_t value_size);
/* False: a key occurs twice. */
bool staging_sort(struct staging *staging);

/* Returns the address after the copy. */
static inline uint8_t *staging_copy(uint8_t *at, struct bytes bytes)
{
    return bytes.size > 0 ? (uint8_t *)memcpy(at, bytes.data, bytes.size) + bytes.size : at;
}

#endif
