/* See watch_scope.h. */
#include "proto/ranges/watch_scope.h"

#include <string.h>

struct key_interval watch_scope_keys(struct watch_scope scope, struct buf *storage)
{
    if (scope.what == WATCH_TAG) {
        return KEY_INTERVAL_ALL;
    }
    if (scope.what == WATCH_PREFIX) {
        return key_interval_of_prefix(scope.name, storage);
    }
    buf_clear(storage);
    buf_append_bytes(storage, scope.name);
    put_u8(storage, 0);
    return (struct key_interval){scope.name, buf_view(storage)};
}

bool watch_scope_overlaps(struct watch_scope scope, struct key_interval keys)
{
    return scope.what == WATCH_TAG || key_interval_has(keys, scope.name) ||
           (scope.what == WATCH_PREFIX && bytes_has_prefix(keys.start, scope.name));
}

bool watch_scope_reaches_prefix(struct watch_scope scope, const struct shard_range *prefix)
{
    if (scope.what != WATCH_TAG) {
        return watch_scope_overlaps(scope, prefix->keys);
    }
    struct bytes start = prefix->keys.start;
    const uint8_t *open = start.size > 0 ? memchr(start.data, '{', start.size) : NULL;
    if (open == NULL) {
        return true; /* the rest of a key can have any tag */
    }
    struct bytes rest = bytes_of(open + 1, start.size - (size_t)(open + 1 - start.data));
    const uint8_t *close = memchr(rest.data, '}', rest.size);
    return close == NULL
               ? bytes_has_prefix(scope.name, rest)
               : bytes_equal(scope.name, bytes_of(rest.data, (size_t)(close - rest.data)));
}

uint64_t watch_scope_prefix_version(struct watch_scope scope, const struct shard_map *map)
{
    for (uint32_t i = map->prefix_count; i-- > 0;) {
        if (watch_scope_reaches_prefix(scope, &map->prefixes[i])) {
            return map->prefixes[i].version;
        }
    }
    return 0;
}
