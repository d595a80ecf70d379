/* See map_view.h. A finished view is sorted, and none of its prefixes starts with another.
 *
 * A user's view is the set of prefixes that it may read or write (server/auth/caller_view.h). It
 * also has the few gateway rows that need no permission. Administrators and servers see all
 * bounds, also when a server forwards a call.
 *
 * For a user of t/bob/, the starts t/, t/alice/3, t/alice/7, t/bob/5 and t/carol/2 become t/,
 * hidden, t/bob/, t/bob/5 and hidden. A hidden range looks like a spare. Configs and route
 * updates carry such a map, with a checksum of the view as its view ID. A status response for a
 * restricted user has no map and no split keys. A server whose certificate names only a
 * restricted user applies no redacted config, and waits for the role node.
 *
 * After a grant, a running client's map may give the new keys a wrong shard. That never causes a
 * wrong answer:
 *
 * - Operation, transaction or scan: the group checks the keys against the true bounds. If the
 *   client's view ID is outdated, the next route update has all ranges.
 * - Update from the controllers: it applies only to a map with the same view ID. Otherwise the
 *   client fetches the whole config.
 * - Snapshot: the checksum of the ranges includes the view ID, so the group refuses an outdated
 *   view. A snapshot across groups waits until they have the same permissions for its user.
 * - Count of Redis keys: a client with a redacted map asks all shards. */
#include "proto/ranges/map_view.h"

#include "base/assert.h"
#include "proto/row_sum.h"

#include <stdlib.h>

static struct bytes prefix_at(const struct map_view *view, size_t index)
{
    return buf_view(&view->prefixes.items[index]);
}

void map_view_add(struct map_view *view, struct bytes stem, struct bytes suffix)
{
    struct buf prefix = {0};
    buf_append_bytes(&prefix, stem);
    buf_append_bytes(&prefix, suffix);
    ARRAY_PUSH(&view->prefixes, prefix);
}

static int compare_prefixes(const void *a, const void *b)
{
    return bytes_compare(buf_view(a), buf_view(b));
}

void map_view_finish(struct map_view *view)
{
    struct buf *items = view->prefixes.items;
    if (view->prefixes.count > 1) {
        qsort(items, view->prefixes.count, sizeof(*items), compare_prefixes);
    }
    size_t kept = 0;
    uint64_t checksum = 0;
    for (size_t i = 0; i < view->prefixes.count; i++) {
        if (kept > 0 && bytes_has_prefix(prefix_at(view, i), prefix_at(view, kept - 1))) {
            buf_deinit(&items[i]);
        } else {
            checksum += row_sum(prefix_at(view, i), 0, BYTES_EMPTY);
            items[kept++] = items[i];
        }
    }
    view->prefixes.count = kept;
    view->id = kept > 0 && items[0].size == 0 ? 0 : checksum | 1;
}

void map_view_deinit(struct map_view *view)
{
    for (size_t i = 0; i < view->prefixes.count; i++) {
        buf_deinit(&view->prefixes.items[i]);
    }
    ARRAY_DEINIT(&view->prefixes);
}

/* The index of the first prefix that sorts after `key`. */
static size_t seek(const struct map_view *view, struct bytes key)
{
    size_t low = 0;
    size_t high = view->prefixes.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(prefix_at(view, middle), key) <= 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

bool map_view_has(const struct map_view *view, struct bytes key)
{
    size_t next = seek(view, key);
    return view->id == 0 || (next > 0 && bytes_has_prefix(key, prefix_at(view, next - 1)));
}

uint64_t map_view_id(const struct map_view *view, const struct shard_map *map)
{
    return map->prefix_count > 0 ? view->id : 0;
}

static struct bytes redact_bound(const struct map_view *view, struct key_interval prefix,
                                 struct bytes bound)
{
    if (bytes_equal(bound, prefix.start) || bytes_equal(bound, prefix.end) ||
        map_view_has(view, bound)) {
        return bound;
    }
    size_t next = seek(view, bound);
    return next < view->prefixes.count && key_interval_has(prefix, prefix_at(view, next))
               ? prefix_at(view, next)
               : prefix.end;
}

static struct key_interval redact_range(const struct map_view *view,
                                        const struct shard_range *prefix, struct key_interval keys)
{
    keys.start = redact_bound(view, prefix->keys, keys.start);
    keys.end = redact_bound(view, prefix->keys, keys.end);
    return bytes_equal(keys.start, keys.end) ? KEY_INTERVAL_NONE : keys;
}

struct key_interval map_view_redact_keys(const struct map_view *view, const struct shard_map *map,
                                         struct key_interval keys)
{
    if (view->id == 0 || key_interval_is_empty(keys)) {
        return keys;
    }
    const struct shard_range *prefix = shard_map_prefix(map, keys);
    return prefix != NULL ? redact_range(view, prefix, keys) : KEY_INTERVAL_NONE;
}

const struct shard_map *map_view_redact(const struct map_view *view, const struct shard_map *map)
{
    if (map_view_id(view, map) == 0) {
        return shard_map_ref(map);
    }
    struct shard_range *ranges =
        mem_dup(map->ranges, (map->shard_count - map->hash_count) * sizeof(*ranges));
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        uint32_t first = 0;
        uint32_t count = shard_map_overlap(map, map->prefixes[i].keys, &first);
        for (uint32_t at = first; at < first + count; at++) {
            struct shard_range *range = &ranges[map->order[at] - map->hash_count];
            range->keys = redact_range(view, &map->prefixes[i], range->keys);
        }
    }
    struct shard_map draft = *map;
    draft.view = view->id;
    draft.ranges = ranges;
    const struct shard_map *redacted = NULL;
    int error = shard_map_build(&draft, &redacted);
    ASSERT(error == 0);
    free(ranges);
    return redacted;
}

void map_view_redact_config(const struct map_view *view, struct config *config)
{
    if (map_view_id(view, config->map) != 0) {
        const struct shard_map *redacted = map_view_redact(view, config->map);
        config_set_map(config, redacted);
        shard_map_unref(redacted);
    }
}
