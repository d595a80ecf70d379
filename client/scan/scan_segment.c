#include "client/scan/scan_segment.h"

#include "proto/ranges/scan/scan_bounds.h"

struct key_interval scan_range_keys(const struct scan_range *range)
{
    return (struct key_interval){buf_view(&range->from), buf_view(&range->before)};
}

/* The range shard that a scan of `keys` meets first. */
static bool find_first(const struct shard_map *map, struct key_interval keys, bool backward,
                       uint32_t *shard)
{
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(map, keys, &first);
    *shard = count > 0 ? map->order[backward ? first + count - 1 : first] : 0;
    return count > 0;
}

static struct bytes near_bound(struct key_interval keys, bool backward)
{
    return backward ? keys.end : keys.start;
}

static struct bytes far_bound(struct key_interval keys, bool backward)
{
    return backward ? keys.start : keys.end;
}

struct scan_segment scan_segment_hashed(const struct scan_range *whole, struct key_interval keys,
                                        const struct shard_map *map)
{
    struct scan_segment segment = {
        .range = {.backward = whole->backward, .empty = key_interval_is_empty(keys)},
        .map_version = map->version,
        .is_last = true};
    scan_bounds_key_before(keys.start, &segment.range.after);
    buf_append_bytes(&segment.range.from, keys.start);
    buf_append_bytes(&segment.range.before, keys.end);
    buf_append_bytes(&segment.range.tag, buf_view(&whole->tag));
    return segment;
}

struct scan_segment scan_segment_first(const struct scan_range *whole, struct key_interval keys,
                                       const struct shard_map *map)
{
    bool backward = whole->backward;
    uint32_t shard;
    if (!find_first(map, keys, backward, &shard)) {
        return scan_segment_hashed(whole, keys, map);
    }
    struct key_interval part =
        key_interval_intersect(keys, shard_map_prefix(map, shard_map_keys(map, shard))->keys);
    bool is_ordered = bytes_equal(near_bound(part, backward), near_bound(keys, backward));
    if (!is_ordered) {
        part = backward ? (struct key_interval){part.end, keys.end}
                        : (struct key_interval){keys.start, part.start};
    }
    struct scan_segment segment = scan_segment_hashed(whole, part, map);
    segment.is_ordered = is_ordered;
    segment.is_last = bytes_equal(far_bound(part, backward), far_bound(keys, backward));
    return segment;
}

struct key_interval scan_keys_left(struct key_interval keys, bool backward, struct bytes last,
                                   struct buf *storage)
{
    return backward ? key_interval_intersect(keys, (struct key_interval){BYTES_EMPTY, last})
                    : scan_bounds_after(keys, last, storage);
}

bool scan_segment_clip(const struct scan_segment *segment, const struct shard_map *map,
                       struct msg_scan_request *request, struct buf *storage, struct buf *boundary)
{
    bool backward = request->backward;
    struct key_interval keys =
        scan_keys_left(scan_range_keys(&segment->range), backward,
                       backward ? request->before_key : request->after_key, storage);
    if (!find_first(map, keys, backward, &request->shard)) {
        return false;
    }
    struct key_interval part = key_interval_intersect(keys, shard_map_keys(map, request->shard));
    buf_clear(boundary);
    if (!bytes_equal(far_bound(part, backward), far_bound(keys, backward))) {
        buf_append_bytes(boundary, far_bound(part, backward));
    }
    request->header.map_version = map->version;
    request->after_key = BYTES_EMPTY;
    request->start_key = part.start;
    request->before_key = part.end;
    return bytes_equal(near_bound(part, backward), near_bound(keys, backward));
}
