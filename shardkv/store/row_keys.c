/* See row_keys.h. */
#include "shardkv/store/row_keys.h"

#include "base/mutant.h"
#include <stdlib.h>

static struct bytes view_of(const struct row_key *key)
{
    return bytes_of(key->data, key->size);
}

/* ---- sorting ---- */

enum { RADIX_BITS = 8, BUCKETS = 1 << RADIX_BITS, INSERTION_SORT_MAX = 48, PREFETCH_AHEAD = 16 };

struct place {
    uint64_t part; /* see row_key_part */
    struct row_key key;
};

static int compare_keys(const void *a, const void *b)
{
    if (MUTANT(buffer_sorts_by_prefix)) {
        return 0;
    }
    return bytes_compare(view_of(&((const struct place *)a)->key),
                         view_of(&((const struct place *)b)->key));
}

/* As those of a restore or a move are, once they are told from the few others. */
static bool are_in_order(const struct place *places, size_t count)
{
    size_t at = 1;
    while (at < count && places[at - 1].part <= places[at].part) {
        at++;
    }
    return at >= count;
}

static void insertion_sort(struct place *places, size_t count)
{
    for (size_t i = 1; i < count; i++) {
        const struct place place = places[i];
        size_t at = i;
        for (; at > 0 && places[at - 1].part > place.part; at--) {
            places[at] = places[at - 1];
        }
        places[at] = place;
    }
}

/* Sorts by `part`, starting at the highest bit that differs. `scratch` holds `count` places. */
static void radix_sort(struct place *places, struct place *scratch, size_t count)
{
    if (count <= INSERTION_SORT_MAX) {
        insertion_sort(places, count);
        return;
    }
    if (are_in_order(places, count)) {
        return;
    }
    uint64_t differing = BUCKETS - 1; /* keeps the shift from becoming negative */
    for (size_t i = 1; i < count; i++) {
        differing |= places[i].part ^ places[0].part;
    }
    int shift = 64 - RADIX_BITS - __builtin_clzll(differing);
    uint32_t next[BUCKETS + 1] = {0};
    for (size_t i = 0; i < count; i++) {
        next[(places[i].part >> shift) % BUCKETS + 1]++;
    }
    for (size_t bucket = 1; bucket < BUCKETS; bucket++) {
        next[bucket] += next[bucket - 1];
    }
    for (size_t i = 0; i < count; i++) {
        scratch[next[(places[i].part >> shift) % BUCKETS]++] = places[i];
    }
    memcpy(places, scratch, count * sizeof(places[0]));
    for (size_t bucket = 0, from = 0; from < count; from = next[bucket++]) {
        if (next[bucket] - from > 1) {
            radix_sort(&places[from], scratch, next[bucket] - from);
        }
    }
}

/* Places whose keys share the bytes before `part`. Keys that begin alike (and those of one shard
 * do) are read once for each eight bytes they share, not once for each comparison: the rows lie
 * all over the memory. */
static void sort_places(struct place *places, struct place *scratch, size_t count, size_t part)
{
    radix_sort(places, scratch, count);
    for (size_t from = 0, to = 0; from < count; from = to) {
        bool longer = true; /* all of these keys go on behind this part */
        for (to = from; to < count && places[to].part == places[from].part; to++) {
            longer = longer && places[to].key.size > part + ROW_KEY_PART_BYTES;
        }
        if (to - from < 2) {
            continue;
        }
        if (!longer) {
            qsort(&places[from], to - from, sizeof(places[0]), compare_keys);
            continue;
        }
        for (size_t i = from; i < to; i++) {
            if (count - i > PREFETCH_AHEAD) {
                __builtin_prefetch(places[i + PREFETCH_AHEAD].key.data + part);
            }
            places[i].part =
                row_key_part(places[i].key.data, places[i].key.size, part + ROW_KEY_PART_BYTES);
        }
        sort_places(&places[from], scratch, to - from, part + ROW_KEY_PART_BYTES);
    }
}

void row_keys_sort(struct row_key *keys, size_t count)
{
    struct place *places = mem_alloc((count + 1) * sizeof(places[0]));
    for (size_t i = 0; i < count; i++) {
        places[i] = (struct place){row_key_part(keys[i].data, keys[i].size, 0), keys[i]};
    }
    struct place *scratch = mem_alloc((count + 1) * sizeof(scratch[0]));
    sort_places(places, scratch, count, 0);
    free(scratch);
    for (size_t i = 0; i < count; i++) {
        keys[i] = places[i].key;
    }
    free(places);
}

/* ---- sorted ones ---- */

uint32_t row_keys_find_near(const struct row_key *keys, uint32_t count, struct bytes key)
{
    uint32_t at = 0;
    for (uint32_t step = 1; at < count; step *= 2) {
        uint32_t span = count - at < step ? count - at : step;
        if (bytes_compare(view_of(&keys[at + span - 1]), key) >= 0) {
            return at + row_keys_find(&keys[at], span - 1, key);
        }
        at += span;
    }
    return at;
}

/* `b` is usually far smaller, and each comparison is a cache miss. */
struct row_key *row_keys_merge(const struct row_key *a, size_t a_count, const struct row_key *b,
                               size_t b_count)
{
    struct row_key *merged = mem_alloc((a_count + b_count + 1) * sizeof(merged[0]));
    size_t i = 0;
    for (size_t j = 0; j < b_count; j++) {
        size_t count = row_keys_find_near(&a[i], (uint32_t)(a_count - i), view_of(&b[j]));
        memcpy(&merged[i + j], &a[i], count * sizeof(*a));
        i += count;
        merged[i + j] = b[j];
    }
    memcpy(&merged[i + b_count], &a[i], (a_count - i) * sizeof(*a));
    return merged;
}

uint32_t row_keys_find(const struct row_key *keys, uint32_t count, struct bytes key)
{
    uint32_t low = 0, high = count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (bytes_compare(view_of(&keys[middle]), key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}
