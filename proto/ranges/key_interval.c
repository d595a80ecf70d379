/* See key_interval.h. */
#include "proto/ranges/key_interval.h"

#include "proto/limits.h"

static bool ends_before(struct key_interval a, struct key_interval b)
{
    return a.end.size > 0 && (b.end.size == 0 || bytes_compare(a.end, b.end) < 0);
}

bool key_interval_is_empty(struct key_interval keys)
{
    return keys.end.size > 0 && bytes_compare(keys.start, keys.end) >= 0;
}

bool key_interval_has(struct key_interval keys, struct bytes key)
{
    return bytes_compare(keys.start, key) <= 0 &&
           (keys.end.size == 0 || bytes_compare(key, keys.end) < 0);
}

bool key_interval_covers(struct key_interval outer, struct key_interval inner)
{
    return key_interval_is_empty(inner) ||
           (bytes_compare(outer.start, inner.start) <= 0 && !ends_before(outer, inner));
}

bool key_interval_equal(struct key_interval a, struct key_interval b)
{
    return key_interval_covers(a, b) && key_interval_covers(b, a);
}

bool key_interval_overlaps(struct key_interval a, struct key_interval b)
{
    return !key_interval_is_empty(key_interval_intersect(a, b));
}

struct key_interval key_interval_intersect(struct key_interval a, struct key_interval b)
{
    struct key_interval both = {.start = bytes_compare(a.start, b.start) > 0 ? a.start : b.start,
                                .end = ends_before(a, b) ? a.end : b.end};
    return key_interval_is_empty(both) ? KEY_INTERVAL_NONE : both;
}

struct key_interval key_interval_of_prefix(struct bytes prefix, struct buf *storage)
{
    buf_clear(storage);
    buf_append_bytes(storage, prefix);
    while (storage->size > 0 && storage->data[storage->size - 1] == UINT8_MAX) {
        storage->size--;
    }
    if (storage->size > 0) {
        storage->data[storage->size - 1]++;
    }
    return (struct key_interval){prefix, buf_view(storage)};
}

void key_interval_put(struct buf *out, struct key_interval keys)
{
    put_sized(out, keys.start);
    put_sized(out, keys.end);
}

struct key_interval key_interval_get(struct reader *reader)
{
    /* The bound that directly follows a key is one byte longer than that key. */
    struct bytes start = get_sized(reader, KEY_BYTES_MAX + 1);
    return (struct key_interval){start, get_sized(reader, KEY_BYTES_MAX + 1)};
}
