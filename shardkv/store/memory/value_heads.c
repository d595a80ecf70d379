/* See value_heads.h. A set-associative table. A full set evicts its smallest value, which is the
 * cheapest to read again.
 *
 * A fast hash of the key gives the set and a tag, which are enough to invalidate an entry. A hit
 * also compares the key's SHA-256, which is stored because the key itself may have 4 KiB.
 *
 * It holds up to 16,384 values of 16 KiB or more, from when they are written or first checked.
 * Without it, a small transaction could read gigabytes each time it runs. */
#include "shardkv/store/memory/value_heads.h"

#include "base/assert.h"

#include <openssl/sha.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

enum { SETS = 2048, WAYS = 8 };

struct head {
    uint8_t key_digest[SHA256_DIGEST_LENGTH];
    uint8_t bytes[STORE_HEAD_BYTES];
    size_t value_bytes; /* 0: the entry is free */
};

struct head_set {
    uint32_t tags[WAYS]; /* 0: free; the others are distinct */
    struct head heads[WAYS];
};

struct value_heads {
    uint64_t seed;
    pthread_mutex_t mutex; /* guards the sets, and changes of the rest */
    _Atomic uint64_t epoch;
    struct head_set *_Atomic sets; /* NULL: there was no large value yet */
};

struct slot {
    struct head_set *set;
    uint32_t tag;
    size_t way; /* WAYS: no entry has the tag */
};

struct value_heads *value_heads_create(uint64_t seed)
{
    struct value_heads *cache = mem_calloc(1, sizeof(*cache));
    cache->seed = seed;
    pthread_mutex_init(&cache->mutex, NULL);
    return cache;
}

void value_heads_destroy(struct value_heads *cache)
{
    pthread_mutex_destroy(&cache->mutex);
    free(cache->sets);
    free(cache);
}

static struct slot lock_slot(struct value_heads *cache, struct bytes key)
{
    uint64_t hash = XXH3_64bits_withSeed(key.data, key.size, cache->seed);
    pthread_mutex_lock(&cache->mutex);
    if (cache->sets == NULL) {
        cache->sets = mem_calloc(SETS, sizeof(struct head_set));
    }
    struct slot slot = {.set = &cache->sets[hash % SETS], .tag = (uint32_t)(hash >> 32) | 1};
    while (slot.way < WAYS && slot.set->tags[slot.way] != slot.tag) {
        slot.way++;
    }
    return slot;
}

static void digest_key(struct bytes key, uint8_t out[SHA256_DIGEST_LENGTH])
{
    const uint8_t *digest = SHA256(key.data, key.size, out);
    ASSERT(digest != NULL);
}

bool value_heads_get(struct value_heads *cache, struct bytes key, struct store_value *out)
{
    if (cache->sets == NULL) {
        return false;
    }
    struct slot slot = lock_slot(cache, key);
    struct head head = slot.way < WAYS ? slot.set->heads[slot.way] : (struct head){0};
    pthread_mutex_unlock(&cache->mutex);
    if (head.value_bytes == 0) {
        return false;
    }
    uint8_t digest[SHA256_DIGEST_LENGTH];
    digest_key(key, digest);
    if (memcmp(digest, head.key_digest, sizeof(digest)) != 0) {
        return false;
    }
    void *copy = mem_dup(head.bytes, STORE_HEAD_BYTES);
    *out = (struct store_value){.bytes = bytes_of(copy, STORE_HEAD_BYTES),
                                .omitted_bytes = head.value_bytes - STORE_HEAD_BYTES,
                                .copy = copy};
    return true;
}

uint64_t value_heads_epoch(const struct value_heads *cache)
{
    return cache->epoch;
}

static size_t smallest_way(const struct head_set *set)
{
    size_t way = 0;
    for (size_t i = 1; i < WAYS; i++) {
        way = set->heads[i].value_bytes < set->heads[way].value_bytes ? i : way;
    }
    return way;
}

void value_heads_add(struct value_heads *cache, uint64_t epoch, struct bytes key,
                     struct bytes value)
{
    if (value.size < VALUE_HEADS_BYTES_MIN) {
        return;
    }
    struct head head = {.value_bytes = value.size};
    digest_key(key, head.key_digest);
    memcpy(head.bytes, value.data, STORE_HEAD_BYTES);
    struct slot slot = lock_slot(cache, key);
    if (cache->epoch == epoch) {
        size_t way = slot.way < WAYS ? slot.way : smallest_way(slot.set);
        slot.set->tags[way] = slot.tag;
        slot.set->heads[way] = head;
    }
    pthread_mutex_unlock(&cache->mutex);
}

static void invalidate(struct value_heads *cache, struct bytes key)
{
    struct slot slot = lock_slot(cache, key);
    if (slot.way < WAYS) {
        slot.set->tags[slot.way] = 0;
        slot.set->heads[slot.way].value_bytes = 0;
    }
    pthread_mutex_unlock(&cache->mutex);
}

void value_heads_written(struct value_heads *cache, const struct store_row *const *rows,
                         size_t count)
{
    pthread_mutex_lock(&cache->mutex);
    uint64_t epoch = ++cache->epoch;
    bool was_empty = cache->sets == NULL;
    pthread_mutex_unlock(&cache->mutex);
    for (size_t i = 0; i < count; i++) {
        if (!was_empty) {
            store_rows_expect(rows, count, i);
            invalidate(cache, rows[i]->key);
        }
        value_heads_add(cache, epoch, rows[i]->key, rows[i]->value);
    }
}

void value_heads_clear(struct value_heads *cache)
{
    pthread_mutex_lock(&cache->mutex);
    cache->epoch++;
    free(cache->sets);
    cache->sets = NULL;
    pthread_mutex_unlock(&cache->mutex);
}
