/* A set of keys that stores only their hashes, in at most 16 bytes for each key. It never misses a
 * key that was added, and it mistakes another key for one of them with a probability below 2^-28.
 * Not thread-safe. */
#ifndef SHARDKV_MACHINE_KEY_FILTER_H
#define SHARDKV_MACHINE_KEY_FILTER_H

#include "base/bytes.h"

struct key_filter;

/* gives. `seed` should be random, so that clients cannot choose keys that collide. */
struct key_filter *key_filter_create(uint32_t keys_max, uint64_t seed);
void key_filter_destroy(struct key_filter *filter); /* NULL is fine */

/* The memory of a filter for so many keys. */
size_t key_filter_bytes(uint32_t keys_max);

/* At most `keys_max` calls. */
void key_filter_add(struct key_filter *filter, struct bytes key);
bool key_filter_has(const struct key_filter *filter, struct bytes key);

#endif
