/* Keys start with a hash, a score or a time. Distributing them by that number therefore leaves only a few
 * records in most buckets, and merge_sort handles the others. */
#include "gateway/redis/commands/staging.h"

#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/merge_sort.h"

#include <endian.h>

enum { FIRST_CAPACITY = 32, INSERTION_SORT_MAX = 16, RECORDS_PER_YIELD = 1024 };
enum { BLOCK_BYTES_MAX = 4096 };

/* Prepares for a record of this size. Small records share a block, which grows with their number. */
__attribute__((noinline)) static void reserve(struct staging *staging, size_t size)
{
    if (size > TREE_ENTRY_BYTES_MAX) { /* before a copy that cannot yield */
        tx_abort(staging->tx, "ERR the element is too large: the limit is about %d MB",
                 TREE_ENTRY_BYTES_MAX / 1000000);
    }
    if (staging->count == staging->capacity) {
        struct bytes old = bytes_of(staging->records, staging->count * sizeof(*staging->records));
        staging->capacity = max_of(2 * staging->capacity, FIRST_CAPACITY);
        staging->records = tx_scratch(staging->tx, staging->capacity, sizeof(*staging->records));
        staging_copy((uint8_t *)staging->records, old);
    }
    if (size > staging->free_bytes || staging->free_at == NULL) {
        size_t count = min_of(BLOCK_BYTES_MAX / (size + 1), staging->count / 2);
        staging->free_bytes = size * max_of(count, 1);
        fiber_work(staging->free_bytes);
        staging->free_at = tx_alloc(staging->tx, staging->free_bytes);
    }
}

uint8_t *staging_add(struct staging *staging, size_t key_size, size_t value_size)
{
    size_t size = key_size + value_size;
    if (size > staging->free_bytes || staging->count == staging->capacity) {
        reserve(staging, size);
    }
    uint8_t *data = staging->free_at;
    staging->free_at += size;
    staging->free_bytes -= size;
    staging->records[staging->count++] =
        (struct tree_record){data, (uint32_t)key_size, (uint32_t)value_size};
    return data;
}

static void yield_sometimes(size_t index)
{
    if (index % RECORDS_PER_YIELD == RECORDS_PER_YIELD - 1) {
        fiber_yield_if_due();
    }
}

static inline uint64_t prefix_of(const struct tree_record *record)
{
    uint64_t prefix = 0;
    if (record->key_size >= sizeof(prefix)) {
        memcpy(&prefix, record->data, sizeof(prefix));
        return be64toh(prefix);
    }
    for (size_t i = 0; i < sizeof(prefix); i++) {
        prefix = prefix << 8 | (i < record->key_size ? record->data[i] : 0);
    }
    return prefix;
}

static inline int compare_keys(const void *a, const void *b)
{
    if (prefix_of(a) != prefix_of(b)) {
        return prefix_of(a) < prefix_of(b) ? -1 : 1;
    }
    fiber_work(tree_record_key(a).size);
    return bytes_compare(tree_record_key(a), tree_record_key(b));
}

/* Whether the keys strictly ascend (1) or descend (-1). */
static bool is_ordered(const struct tree_record *records, size_t count, int direction)
{
    for (size_t i = 1; i < count; i++) {
        yield_sometimes(i);
        if (compare_keys(&records[i], &records[i - 1]) * direction <= 0) {
            return false;
        }
    }
    return true;
}

static void swap(struct tree_record *a, struct tree_record *b)
{
    struct tree_record first = *a;
    *a = *b;
    *b = first;
}

static bool sort_bucket(struct tx *tx, struct tree_record *records, size_t count)
{
    if (count > INSERTION_SORT_MAX) {
        merge_sort(tx, records, count, sizeof(*records), compare_keys);
        return is_ordered(records, count, 1);
    }
    for (size_t i = 1; i < count; i++) {
        for (size_t at = i; at > 0; at--) {
            int order = compare_keys(&records[at - 1], &records[at]);
            if (order == 0) {
                return false;
            }
            if (order < 0) {
                break;
            }
            swap(&records[at - 1], &records[at]);
        }
    }
    return true;
}

/* Groups the records into as many buckets as there are records, and returns where each bucket ends. */
static const uint32_t *distribute(struct staging *staging)
{
    const struct tree_record *records = staging->records;
    size_t count = staging->count;
    uint64_t low = UINT64_MAX;
    uint64_t high = 0;
    for (size_t i = 0; i < count; i++) {
        yield_sometimes(i);
        low = min_of(low, prefix_of(&records[i]));
        high = max_of(high, prefix_of(&records[i]));
    }
    unsigned shift = 0;
    while ((high - low) >> shift >= count) {
        shift++;
    }
    uint32_t *next = tx_scratch(staging->tx, count + 1, sizeof(*next));
    fiber_fill(next, 0, (count + 1) * sizeof(*next));
    for (size_t i = 0; i < count; i++) {
        yield_sometimes(i);
        next[((prefix_of(&records[i]) - low) >> shift) + 1]++;
    }
    for (size_t i = 0; i < count; i++) {
        yield_sometimes(i);
        next[i + 1] += next[i];
    }
    staging->records = tx_scratch(staging->tx, count, sizeof(*records));
    staging->capacity = count;
    for (size_t i = 0; i < count; i++) {
        yield_sometimes(i);
        staging->records[next[(prefix_of(&records[i]) - low) >> shift]++] = records[i];
    }
    return next;
}

bool staging_sort(struct staging *staging)
{
    size_t count = staging->count;
    if (count <= INSERTION_SORT_MAX) {
        return sort_bucket(staging->tx, staging->records, count);
    }
    if (is_ordered(staging->records, count, -1)) { /* as Redis saves a large sorted set */
        for (size_t i = 0; i < count / 2; i++) {
            yield_sometimes(i);
            swap(&staging->records[i], &staging->records[count - 1 - i]);
        }
    }
    if (is_ordered(staging->records, count, 1)) {
        return true;
    }
    const uint32_t *ends = distribute(staging);
    for (size_t i = 0, start = 0; i < count; start = ends[i++]) {
        yield_sometimes(i);
        if (ends[i] - start > 1 &&
            !sort_bucket(staging->tx, staging->records + start, ends[i] - start)) {
            return false;
        }
    }
    return true;
}
