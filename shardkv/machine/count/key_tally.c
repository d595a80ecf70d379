/* To subtract overdue keys, a compact tally keeps a histogram with the number of keys that
 * expire in each millisecond. The store's expiry index cannot do that, because row TTLs pause
 * during an outage. The histogram covers a window of time:
 * - The *floor* is when the tally was created, by the earlier of the gateway's and the leader's
 *   clocks. Keys that were overdue then share one counter.
 * - The *horizon* is unlimited until the histogram must shrink, which discards the latest
 *   deadlines.
 *
 * Once half of the window has passed, the leader scans the shard's heads in the background and
 * replaces the tally. Counts use the old tally meanwhile. They wait only if the horizon passes
 * first. Each GiB of --memory holds about 4 million distinct deadlines, so more memory makes
 * these scans rarer. */
#include "shardkv/machine/count/key_tally.h"

#include "base/assert.h"
#include "base/min_max.h"

enum {
    CHUNK_BUCKETS = 128,
    CONVERTED_CHUNKS_MAX = 256, /* a conversion blocks writes, and sorting is its main cost */
};

struct bucket {
    uint64_t deadline_ms;
    uint64_t key_count;
};

struct deadline_chunk {
    size_t count;
    struct bucket buckets[CHUNK_BUCKETS];
};

struct key_tally key_tally_compact(uint64_t floor_ms)
{
    return (struct key_tally){
        .is_compact = true, .floor_ms = floor_ms, .horizon_ms = (uint64_t)INT64_MAX + 1};
}

static void keep_chunks(struct key_tally *tally, size_t count)
{
    while (tally->chunks.count > count) {
        struct deadline_chunk *last = tally->chunks.items[--tally->chunks.count];
        tally->horizon_ms = last->buckets[0].deadline_ms;
        free(last);
    }
}

void key_tally_deinit(struct key_tally *tally)
{
    key_set_deinit(&tally->keys);
    keep_chunks(tally, 0);
    ARRAY_DEINIT(&tally->chunks);
    *tally = (struct key_tally){0};
}

size_t key_tally_bytes(const struct key_tally *tally)
{
    return key_set_bytes(&tally->keys) + tally->chunks.count * sizeof(struct deadline_chunk) +
           tally->chunks.capacity * sizeof(void *);
}

/* The chunk that has the deadline, or would get it. */
static size_t find_chunk(const struct key_tally *tally, uint64_t deadline_ms)
{
    size_t low = 0;
    for (size_t high = tally->chunks.count; high - low > 1;) {
        size_t middle = (low + high) / 2;
        if (tally->chunks.items[middle]->buckets[0].deadline_ms <= deadline_ms) {
            low = middle;
        } else {
            high = middle;
        }
    }
    return low;
}

static void add_to_histogram(struct key_tally *tally, uint64_t deadline_ms, int64_t delta)
{
    if (tally->chunks.count == 0) {
        ARRAY_PUSH(&tally->chunks, mem_calloc(1, sizeof(struct deadline_chunk)));
    }
    size_t at = find_chunk(tally, deadline_ms);
    struct deadline_chunk *chunk = tally->chunks.items[at];
    struct bucket *bucket = chunk->buckets;
    size_t left = chunk->count;
    for (; left > 0 && bucket->deadline_ms < deadline_ms; left--) {
        bucket++;
    }
    if (left == 0 || bucket->deadline_ms != deadline_ms) {
        memmove(bucket + 1, bucket, left * sizeof(*bucket));
        *bucket = (struct bucket){deadline_ms, (uint64_t)delta};
        chunk->count++;
    } else if ((bucket->key_count += (uint64_t)delta) == 0) {
        memmove(bucket, bucket + 1, (left - 1) * sizeof(*bucket));
        chunk->count--;
    }
    if (chunk->count == 0) {
        free(chunk);
        ARRAY_REMOVE(&tally->chunks, at);
    } else if (chunk->count == CHUNK_BUCKETS) {
        struct deadline_chunk *upper = mem_alloc(sizeof(*upper));
        upper->count = chunk->count = CHUNK_BUCKETS / 2;
        memcpy(upper->buckets, chunk->buckets + chunk->count, upper->count * sizeof(*bucket));
        ARRAY_INSERT(&tally->chunks, at + 1, upper);
    }
}

static void add_keys(struct key_tally *tally, uint64_t deadline_ms, int64_t delta)
{
    if (deadline_ms <= tally->floor_ms) {
        tally->overdue_count += deadline_ms != KEY_ABSENT ? (uint64_t)delta : 0;
        return;
    }
    key_totals_add(&tally->keys.totals, deadline_ms, delta);
    if (deadline_ms < tally->horizon_ms) {
        add_to_histogram(tally, deadline_ms, delta);
    }
}

void key_tally_apply(struct key_tally *tally, struct head_change change)
{
    if (tally->is_compact) {
        add_keys(tally, change.new_ms, 1);
        add_keys(tally, change.old_ms, -1);
    } else if (change.new_ms != KEY_ABSENT) {
        key_set_put(&tally->keys, (struct key_slot){change.hash, change.new_ms});
    } else {
        key_set_remove(&tally->keys, change.hash);
    }
}

bool key_tally_shrink(struct key_tally *tally, uint64_t floor_ms)
{
    if (tally->is_compact) {
        size_t old_bytes = key_tally_bytes(tally);
        size_t kept = max_of(tally->chunks.count * 7 / 8, 1);
        keep_chunks(tally, kept);
        tally->chunks.items = mem_realloc(tally->chunks.items, kept * sizeof(void *));
        tally->chunks.capacity = kept;
        return key_tally_bytes(tally) < old_bytes;
    }
    struct key_set keys = tally->keys;
    *tally = key_tally_compact(floor_ms);
    for (size_t i = 0; i < keys.capacity; i++) {
        if (keys.slots[i].hash != 0) {
            add_keys(tally, keys.slots[i].deadline_ms, 1);
            keep_chunks(tally, CONVERTED_CHUNKS_MAX);
        }
    }
    key_set_deinit(&keys);
    return true;
}

size_t key_tally_count(struct key_tally *tally, uint64_t unix_ms, struct key_count *out)
{
    ASSERT(unix_ms <= INT64_MAX && key_tally_reaches(tally, unix_ms));
    struct key_totals live = tally->keys.totals;
    size_t work = key_set_subtract_overdue(&tally->keys, unix_ms, &live);
    size_t chunk_count = tally->chunks.count > 0 ? find_chunk(tally, unix_ms) + 1 : 0;
    for (size_t at = 0; at < chunk_count; at++) {
        const struct deadline_chunk *chunk = tally->chunks.items[at];
        for (size_t i = 0; i < chunk->count && chunk->buckets[i].deadline_ms <= unix_ms; i++) {
            const struct bucket *bucket = &chunk->buckets[i];
            key_totals_add(&live, bucket->deadline_ms, -(int64_t)bucket->key_count);
            work += 2;
        }
    }
    out->is_approximate |= live.undecided_count > 0;
    out->keys += live.count;
    out->expiring += live.expiring_count;
    out->overdue += tally->overdue_count + tally->keys.totals.count - live.count;
    out->ttl_sum_ms += (double)(live.deadline_sum_ms - (__uint128_t)unix_ms * live.expiring_count);
    return work;
}
