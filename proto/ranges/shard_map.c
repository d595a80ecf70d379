/* Building and searching shard maps. See shard_map.h. */
#include "proto/ranges/shard_map.h"

#include "base/assert.h"
#include "proto/limits.h"
#include "proto/shard_hash.h"

#include <stdatomic.h>
#include <stdlib.h>

struct counted_map {
    struct shard_map map;
    atomic_uint references;
    struct shard_range *items; /* the prefixes, then the ranges */
    uint32_t *order;
    struct buf bounds;
};

static struct counted_map *counted(const struct shard_map *map)
{
    union {
        const struct shard_map *map;
        struct counted_map *whole;
    } pointer = {.map = map};
    return pointer.whole;
}

const struct shard_map *shard_map_ref(const struct shard_map *map)
{
    if (map != NULL) {
        atomic_fetch_add_explicit(&counted(map)->references, 1, memory_order_relaxed);
    }
    return map;
}

void shard_map_unref(const struct shard_map *map)
{
    struct counted_map *whole = counted(map);
    if (whole != NULL &&
        atomic_fetch_sub_explicit(&whole->references, 1, memory_order_acq_rel) == 1) {
        free(whole->items);
        free(whole->order);
        buf_deinit(&whole->bounds);
        free(whole);
    }
}

/* ---- searching ---- */

static struct key_interval keys_at(const struct shard_map *map, uint32_t position)
{
    return map->ranges[map->order[position] - map->hash_count].keys;
}

/* The position of the first range that ends after `key`. */
static uint32_t seek(const struct shard_map *map, struct bytes key)
{
    uint32_t low = 0;
    uint32_t high = map->order_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        struct bytes end = keys_at(map, middle).end;
        if (end.size > 0 && bytes_compare(end, key) <= 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

uint32_t shard_map_find(const struct shard_map *map, struct bytes key)
{
    uint32_t position = seek(map, key);
    if (position < map->order_count && bytes_compare(keys_at(map, position).start, key) <= 0) {
        return map->order[position];
    }
    return shard_of_key(key, map->hash_count);
}

bool shard_map_is_recent(const struct shard_map *map, struct bytes key)
{
    for (uint32_t i = map->prefix_count - map->recent_count; i < map->prefix_count; i++) {
        if (key_interval_has(map->prefixes[i].keys, key)) {
            return true;
        }
    }
    return false;
}

struct key_interval shard_map_keys(const struct shard_map *map, uint32_t shard)
{
    if (!shard_map_is_range(map, shard)) {
        return KEY_INTERVAL_ALL;
    }
    return shard < map->shard_count ? map->ranges[shard - map->hash_count].keys : KEY_INTERVAL_NONE;
}

const struct shard_range *shard_map_prefix(const struct shard_map *map, struct key_interval keys)
{
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        if (key_interval_covers(map->prefixes[i].keys, keys)) {
            return &map->prefixes[i];
        }
    }
    return NULL;
}

uint32_t shard_map_overlap(const struct shard_map *map, struct key_interval keys, uint32_t *first)
{
    *first = seek(map, keys.start);
    if (key_interval_is_empty(keys)) {
        return 0;
    }
    uint32_t end = keys.end.size > 0 ? seek(map, keys.end) : map->order_count;
    if (end < map->order_count && key_interval_overlaps(keys_at(map, end), keys)) {
        end++;
    }
    return end - *first;
}

int shard_map_check(const struct shard_map *map, uint32_t shard, struct key_interval keys,
                    uint64_t known_version)
{
    if (shard_map_is_range(map, shard)) {
        return key_interval_covers(shard_map_keys(map, shard), keys) ? 0 : ERR_SHARD_RANGE;
    }
    for (uint32_t i = map->prefix_count; i > 0 && map->prefixes[i - 1].version > known_version;
         i--) {
        if (key_interval_overlaps(map->prefixes[i - 1].keys, keys)) {
            return known_version == 0 ? ERR_UNSUPPORTED : ERR_SHARD_RANGE;
        }
    }
    /* A client with a newer map knows whether the fenced prefix was added. */
    bool is_fenced = known_version <= map->version && key_interval_overlaps(map->fence, keys);
    return is_fenced ? ERR_SHARD_MOVING : 0;
}

/* ---- building ---- */

static size_t bound_bytes(struct key_interval keys)
{
    return key_interval_is_empty(keys) ? 0 : keys.start.size + keys.end.size;
}

/* `bounds` has the capacity, so earlier copies stay valid. */
static struct key_interval copy_keys(struct buf *bounds, struct key_interval keys)
{
    if (key_interval_is_empty(keys)) {
        return KEY_INTERVAL_NONE;
    }
    const uint8_t *start = bounds->data + bounds->size;
    buf_append_bytes(bounds, keys.start);
    buf_append_bytes(bounds, keys.end);
    return (struct key_interval){bytes_of(start, keys.start.size),
                                 bytes_of(start + keys.start.size, keys.end.size)};
}

static int copy_items(struct counted_map *whole, const struct shard_map *draft)
{
    size_t count = (size_t)draft->prefix_count + (draft->shard_count - draft->hash_count);
    size_t bytes = bound_bytes(draft->fence) + draft->repairs.size;
    whole->items = mem_calloc(count + 1, sizeof(*whole->items));
    for (size_t i = 0; i < count; i++) {
        struct shard_range item =
            i < draft->prefix_count ? draft->prefixes[i] : draft->ranges[i - draft->prefix_count];
        if (item.keys.start.size > KEY_BYTES_MAX || item.keys.end.size > KEY_BYTES_MAX ||
            item.version <= SHARD_MAP_FIRST_VERSION || item.version > draft->version) {
            return ERR_INVALID;
        }
        bytes += bound_bytes(item.keys);
        whole->items[i] = item;
    }
    /* Redaction may lengthen bounds, but its result is never logged. */
    if ((bytes > SHARD_MAP_KEY_BYTES_MAX && draft->view == 0) ||
        draft->prefix_count > ORDERED_PREFIXES_MAX) {
        return ERR_TABLE_FULL;
    }
    (void)buf_reserve(&whole->bounds, bytes + 1);
    for (size_t i = 0; i < count; i++) {
        whole->items[i].keys = copy_keys(&whole->bounds, whole->items[i].keys);
    }
    whole->map.fence = copy_keys(&whole->bounds, draft->fence);
    whole->map.repairs = bytes_of(whole->bounds.data + whole->bounds.size, draft->repairs.size);
    buf_append_bytes(&whole->bounds, draft->repairs);
    whole->map.prefixes = whole->items;
    whole->map.ranges = whole->items + draft->prefix_count;
    return 0;
}

static int by_start(const void *a, const void *b, void *map)
{
    return bytes_compare(shard_map_keys(map, *(const uint32_t *)a).start,
                         shard_map_keys(map, *(const uint32_t *)b).start);
}

static void sort_ranges(struct counted_map *whole)
{
    struct shard_map *map = &whole->map;
    whole->order = mem_calloc((size_t)map->shard_count - map->hash_count + 1, sizeof(uint32_t));
    map->order = whole->order;
    map->order_count = 0;
    for (uint32_t shard = map->hash_count; shard < map->shard_count; shard++) {
        if (!key_interval_is_empty(shard_map_keys(map, shard))) {
            whole->order[map->order_count++] = shard;
        }
    }
    qsort_r(whole->order, map->order_count, sizeof(uint32_t), by_start, map);
}

static bool is_prefix(struct key_interval keys)
{
    struct buf storage = {0};
    bool matches =
        keys.start.size > 0 && keys.start.size <= KEY_BYTES_MAX &&
        (keys.start.data[0] != ADDRESS_KEY_FIRST_BYTE || keys.start.size > ADDRESS_KEY_BYTES) &&
        bytes_equal(keys.end, key_interval_of_prefix(keys.start, &storage).end);
    buf_deinit(&storage);
    return matches;
}

/* Marks the positions of the ranges that cover the prefix. False: they leave a gap, or were marked. */
static bool claim_ranges(const struct shard_map *map, struct key_interval prefix, bool *claimed)
{
    struct bytes next = prefix.start;
    for (uint32_t at = seek(map, next); at < map->order_count; at++) {
        if (claimed[at] || !bytes_equal(keys_at(map, at).start, next)) {
            return false;
        }
        claimed[at] = true;
        next = keys_at(map, at).end;
        if (bytes_equal(next, prefix.end)) {
            return true;
        }
    }
    return false;
}

static bool is_valid(const struct shard_map *map)
{
    bool *claimed = mem_calloc((size_t)map->order_count + 1, sizeof(*claimed));
    bool valid = key_interval_is_empty(map->fence) ||
                 (is_prefix(map->fence) && map->version > SHARD_MAP_FIRST_VERSION);
    for (uint32_t i = 0; i < map->prefix_count && valid; i++) {
        const struct shard_range *prefix = &map->prefixes[i];
        valid = is_prefix(prefix->keys) && prefix->first_shard < map->shard_count &&
                !key_interval_overlaps(prefix->keys, map->fence) &&
                (i == 0 || map->prefixes[i - 1].version <= prefix->version) &&
                claim_ranges(map, prefix->keys, claimed);
    }
    for (uint32_t at = 0; at < map->order_count && valid; at++) {
        valid = claimed[at] &&
                (at == 0 || !key_interval_overlaps(keys_at(map, at - 1), keys_at(map, at)));
    }
    free(claimed);
    return valid;
}

int shard_map_build(const struct shard_map *draft, const struct shard_map **out)
{
    *out = NULL;
    if (draft->version == 0 || draft->hash_count == 0 || draft->shard_count < draft->hash_count ||
        draft->recent_count > draft->prefix_count) {
        return ERR_INVALID;
    }
    struct counted_map *whole = mem_calloc(1, sizeof(*whole));
    whole->map = *draft;
    atomic_init(&whole->references, 1);
    int error = copy_items(whole, draft);
    if (error == 0) {
        sort_ranges(whole);
        error = is_valid(&whole->map) ? 0 : ERR_INVALID;
    }
    if (error != 0) {
        shard_map_unref(&whole->map);
        return error;
    }
    *out = &whole->map;
    return 0;
}

const struct shard_map *shard_map_create(uint32_t hash_count)
{
    const struct shard_map draft = {.version = SHARD_MAP_FIRST_VERSION,
                                    .hash_count = hash_count,
                                    .shard_count = hash_count,
                                    .fence = KEY_INTERVAL_NONE};
    const struct shard_map *map = NULL;
    int error = shard_map_build(&draft, &map);
    ASSERT(error == 0);
    return map;
}
