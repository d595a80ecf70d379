/* A hash table of pointers to items that the caller owns. Not thread-safe.
 *
 * An item contains its own key, and the caller computes the key's hash. The table mixes the bits of
 * that hash, so an integer key can serve as its own hash. A zeroed table is empty. Allocation
 * cannot fail (array.h).
 *
 * Items have the indexes 0 to count - 1. An added item gets the next index, and a removal moves the
 * last item to the freed index. The order of iteration therefore depends only on the sequence of
 * calls, never on hashes or addresses. To remove items while iterating, iterate backwards. */
#ifndef BASE_HASH_TABLE_H
#define BASE_HASH_TABLE_H

#include "base/containers/array.h"

#include <stdbool.h>
#include <stdint.h>

/* Whether `item` has the key that was passed to hash_table_find. */
typedef bool (*hash_table_match_fn)(const void *item, const void *key);

struct hash_table {
    ARRAY(struct hash_table_entry) entries;
    uint32_t *buckets;
    size_t bucket_count; /* a power of two, or 0 */
};

/* Does not touch the items, and leaves the table empty. */
void hash_table_deinit(struct hash_table *table);

/* The table borrows `item`, which must not be NULL, until it is removed. Keys need not be unique.
 * A table holds fewer than 2^32 items. */
void hash_table_add(struct hash_table *table, uint64_t hash, void *item);
/* Returns an item that has the key, or NULL. */
void *hash_table_find(const struct hash_table *table, uint64_t hash, hash_table_match_fn match,
                      const void *key);
/* `item` must be in the table, under this hash. */
void hash_table_remove(struct hash_table *table, uint64_t hash, const void *item);

size_t hash_table_count(const struct hash_table *table);
void *hash_table_at(const struct hash_table *table, size_t index);

#endif
