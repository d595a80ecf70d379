/* Keys of rows in memory, in their order. The bytes of a key stay its table's, and where they are. */
#ifndef SHARDKV_STORE_ROW_KEYS_H
#define SHARDKV_STORE_ROW_KEYS_H

#include "base/bytes.h"

#include <endian.h>
#include <string.h>

struct row_key {
    const uint8_t *data;
    uint32_t size;
    uint32_t row; /* whatever the table calls it */
};

enum { ROW_KEY_PART_BYTES = 8 };
/* So many bytes of the key, from `from` on, as a number that orders as they do; zeros stand for what is not there,
 * so equal numbers say nothing of keys that end here. */
static inline uint64_t row_key_part(const uint8_t *data, size_t size, size_t from)
{
    uint64_t part = 0;
    if (from + ROW_KEY_PART_BYTES <= size) {
        memcpy(&part, data + from, sizeof(part));
        return be64toh(part);
    }
    for (size_t i = from; i < from + ROW_KEY_PART_BYTES; i++) {
        part = part << 8 | (i < size ? data[i] : 0);
    }
    return part;
}

/* No two of the keys are equal. */
void row_keys_sort(struct row_key *keys, size_t count);
/* Both are sorted, and have no key in common. gives: free(). */
struct row_key *row_keys_merge(const struct row_key *a, size_t a_count, const struct row_key *b,
                               size_t b_count);
/* How many of these sorted keys come before `key`. */
uint32_t row_keys_find(const struct row_key *keys, uint32_t count, struct bytes key);
/* The same, but faster if the result is small. */
uint32_t row_keys_find_near(const struct row_key *keys, uint32_t count, struct bytes key);

#endif
