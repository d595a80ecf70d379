/* See row_cache.h. A key's hash selects a partition (memory/row_partition.h), and each partition has
 * a lock. Their number grows with the cache, which bounds the time of one rehash. */
#include "shardkv/store/row_cache.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "shardkv/store/memory/row_partition.h"

#include <pthread.h>
#include <stdalign.h>
#include <stdlib.h>
#include <sys/mman.h>

enum { PARTS_MIN = 16, PARTS_MAX = 2048, PART_BYTES = 64 * 1024 * 1024, CACHE_LINE_BYTES = 64 };

struct part {
    alignas(CACHE_LINE_BYTES) pthread_mutex_t mutex;
    uint64_t hit_count, miss_count;
    struct row_partition rows;
};

struct row_cache {
    _Atomic uint64_t epoch;
    size_t part_count;
    struct part *parts;
};

static struct part *part_of(const struct row_cache *cache, struct hashed_key key)
{
    return &cache->parts[(key.hash >> 32) * cache->part_count >> 32];
}

static struct part *lock_part(const struct row_cache *cache, struct hashed_key key)
{
    struct part *part = part_of(cache, key);
    pthread_mutex_lock(&part->mutex);
    return part;
}

static void unlock_after_put(struct part *part)
{
    void *page = row_partition_claim_page(&part->rows);
    pthread_mutex_unlock(&part->mutex);
    if (page != NULL) {
        row_partition_populate(page);
    }
}

struct row_cache *row_cache_create(uint64_t bytes_max)
{
    struct row_cache *cache = mem_calloc(1, sizeof(*cache));
    size_t count = bytes_max / PART_BYTES;
    count = count < PARTS_MIN ? PARTS_MIN : count > PARTS_MAX ? PARTS_MAX : count;
    size_t bytes = bytes_max / count;
    cache->part_count = count;
    cache->parts = mem_reserve(count * sizeof(cache->parts[0]));
    for (size_t i = 0; i < count; i++) {
        pthread_mutex_init(&cache->parts[i].mutex, NULL);
        row_partition_init(&cache->parts[i].rows,
                           bytes > ROW_PARTITION_BYTES_MIN ? bytes : ROW_PARTITION_BYTES_MIN);
    }
    return cache;
}

void row_cache_destroy(struct row_cache *cache)
{
    if (cache == NULL) {
        return;
    }
    for (size_t i = 0; i < cache->part_count; i++) {
        row_partition_deinit(&cache->parts[i].rows);
        pthread_mutex_destroy(&cache->parts[i].mutex);
    }
    munmap(cache->parts, cache->part_count * sizeof(cache->parts[0]));
    free(cache);
}

bool row_cache_get(struct row_cache *cache, struct bytes key, struct bytes *value)
{
    struct hashed_key hashed = row_partition_hash(key);
    struct part *part = lock_part(cache, hashed);
    bool found = row_partition_get(&part->rows, hashed, value);
    if (found) {
        value->data = mem_dup(value->data, value->size);
    }
    part->hit_count += found;
    part->miss_count += !found;
    pthread_mutex_unlock(&part->mutex);
    return found;
}

static void prefetch(const struct row_cache *cache, const struct hashed_key *keys, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        row_partition_prefetch_slot(&part_of(cache, keys[i])->rows, keys[i].hash);
    }
    for (size_t i = 0; i < count; i++) {
        struct part *part = lock_part(cache, keys[i]);
        row_partition_prefetch_row(&part->rows, keys[i].hash);
        pthread_mutex_unlock(&part->mutex);
    }
}

void row_cache_expect(struct row_cache *cache, const struct bytes *keys, size_t count)
{
    struct hashed_key hashed[STORE_EXPECTED_MAX];
    ASSERT_CMP(count, <=, STORE_EXPECTED_MAX);
    for (size_t i = 0; i < count; i++) {
        hashed[i] = row_partition_hash(keys[i]);
    }
    prefetch(cache, hashed, count);
}

uint64_t row_cache_epoch(const struct row_cache *cache)
{
    return atomic_load(&cache->epoch);
}

static enum row_cache_offer add(struct row_cache *cache, uint64_t epoch, struct bytes key,
                                struct bytes value, enum row_admission admission)
{
    struct hashed_key hashed = row_partition_hash(key);
    struct part *part = lock_part(cache, hashed);
    enum row_cache_offer result = ROW_CACHE_STALE;
    /* Checked under the lock, so that a later writer finds this row and updates it. */
    if (atomic_load(&cache->epoch) == epoch || MUTANT(row_cache_accepts_stale_read)) {
        enum row_outcome outcome = row_partition_put(&part->rows, hashed, value, admission);
        result = outcome == ROW_ADDED      ? ROW_CACHE_ADDED
                 : outcome == ROW_NO_SPACE ? ROW_CACHE_FULL
                                           : ROW_CACHE_SKIPPED;
    }
    unlock_after_put(part);
    return result;
}

void row_cache_add(struct row_cache *cache, uint64_t epoch, struct bytes key, struct bytes value)
{
    (void)add(cache, epoch, key, value, ROW_MAY_EVICT);
}

enum row_cache_offer row_cache_offer(struct row_cache *cache, uint64_t epoch, struct bytes key,
                                     struct bytes value)
{
    return add(cache, epoch, key, value, ROW_IF_SPACE);
}

static void apply_write(struct row_cache *cache, struct hashed_key key, const struct store_row *row)
{
    struct part *part = lock_part(cache, key);
    if (!row->deleted) {
        (void)row_partition_put(&part->rows, key, row->value, ROW_IF_SPACE);
    } else if (!MUTANT(row_cache_keeps_deleted_row)) {
        row_partition_delete(&part->rows, key);
    }
    unlock_after_put(part);
}

void row_cache_written(struct row_cache *cache, const struct store_row *const *rows, size_t count)
{
    atomic_fetch_add(&cache->epoch, 1);
    for (size_t first = 0; first < count; first += STORE_EXPECTED_MAX) {
        struct hashed_key keys[STORE_EXPECTED_MAX];
        size_t batch = count - first < STORE_EXPECTED_MAX ? count - first : STORE_EXPECTED_MAX;
        for (size_t i = 0; i < batch; i++) {
            store_rows_expect(rows, count, first + i);
            keys[i] = row_partition_hash(rows[first + i]->key);
        }
        prefetch(cache, keys, batch);
        for (size_t i = 0; i < batch; i++) {
            apply_write(cache, keys[i], rows[first + i]);
        }
    }
}

void row_cache_clear(struct row_cache *cache)
{
    atomic_fetch_add(&cache->epoch, 1);
    for (size_t i = 0; i < cache->part_count; i++) {
        pthread_mutex_lock(&cache->parts[i].mutex);
        row_partition_clear(&cache->parts[i].rows);
        pthread_mutex_unlock(&cache->parts[i].mutex);
    }
}

void row_cache_reserve(struct row_cache *cache, uint64_t bytes_max)
{
    for (size_t i = 0; i < cache->part_count; i++) {
        pthread_mutex_lock(&cache->parts[i].mutex);
        row_partition_reserve(&cache->parts[i].rows, bytes_max / cache->part_count);
        pthread_mutex_unlock(&cache->parts[i].mutex);
    }
}

void row_cache_set_limit(struct row_cache *cache, uint64_t bytes)
{
    for (size_t i = 0; i < cache->part_count; i++) {
        pthread_mutex_lock(&cache->parts[i].mutex);
        row_partition_set_limit(&cache->parts[i].rows, bytes / cache->part_count);
        pthread_mutex_unlock(&cache->parts[i].mutex);
    }
}

struct row_cache_stats row_cache_stats(struct row_cache *cache)
{
    struct row_cache_stats stats = {0};
    for (size_t i = 0; i < cache->part_count; i++) {
        struct part *part = &cache->parts[i];
        pthread_mutex_lock(&part->mutex);
        stats.bytes += row_partition_bytes(&part->rows);
        stats.limit_bytes += part->rows.limit_bytes;
        stats.row_count += part->rows.row_count;
        stats.hit_count += part->hit_count;
        stats.miss_count += part->miss_count;
        pthread_mutex_unlock(&part->mutex);
    }
    return stats;
}
