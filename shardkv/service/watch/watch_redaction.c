/* Hides range bounds from the watches of restricted users (docs/internals/ordered-prefixes.md).
 *
 * Most watches were authorized for their whole prefix. Their bounds are only clipped to it, so their
 * positions stay valid when permissions change.
 *
 * A watch whose filter authorizes each key is the exception: it covers a prefix of which the
 * user may read only a part. The leader redacts its bounds by the view, and names the view ID.
 * When that ID changes, the watch reports a loss, and the gateway disconnects its subscribers. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "server/auth/caller_view.h"

static struct bytes prefix_of(const struct watch *watch)
{
    return bytes_of(watch->name, watch->what == WATCH_TAG ? 0 : watch->name_size);
}

void watch__adopt_view(struct watch *watch, const struct shard_map *map)
{
    const struct map_view *view = &watch->watcher->view;
    bool has_hidden_keys = watch->filter != NULL && watch->filter->authorizes_each_key &&
                           !map_view_has(view, prefix_of(watch));
    bool is_range = map == NULL || shard_map_is_range(map, watch->shard);
    watch->map_view = has_hidden_keys && is_range ? view->id : 0;
}

void watch__refresh_view(struct key_watch *hub, struct watcher *watcher)
{
    map_view_deinit(&watcher->view);
    watcher->view = auth_caller_view(hub->options.auth, watcher->caller);
    struct kv_table *table = kv_machine_table(hub->options.machine);
    for (struct watch *watch = watcher->watches; watch != NULL; watch = watch->next_of_watcher) {
        uint64_t former = watch->map_view;
        watch__adopt_view(watch, table->map);
        if (watch->map_view != former && watch->state != WATCH_ASKED) {
            struct msg_watch_keys_response response = {.after = watch->after, .lost = true};
            watch__answer(hub, watch, 0, NULL, &response);
        }
    }
    kv_table_unref(table);
}

struct key_interval watch__redact_keys(const struct watch *watch, const struct shard_map *map,
                                       struct key_interval keys, struct buf *storage)
{
    const struct map_view *view = &watch->watcher->view;
    if (view->id == 0) {
        return keys;
    }
    if (watch->map_view != 0) {
        keys = map != NULL ? map_view_redact_keys(view, map, keys) : KEY_INTERVAL_NONE;
    }
    return key_interval_intersect(keys, key_interval_of_prefix(prefix_of(watch), storage));
}

bool watch__redact_marker(const struct key_watch *hub, const struct watch *watch,
                          struct kept_change *change, struct buf *storage)
{
    struct kv_table *table = kv_machine_table(hub->options.machine);
    struct buf end = {0};
    struct change_marker marker = kept_change_marker(change);
    marker.keys = watch__redact_keys(watch, table->map, marker.keys, &end);
    bool has_keys = !key_interval_is_empty(marker.keys);
    buf_append_bytes(storage, marker.keys.start);
    change_marker_encode(&marker, storage);
    change->key = bytes_of(storage->data, marker.keys.start.size);
    change->value = bytes_of(storage->data + change->key.size, storage->size - change->key.size);
    buf_deinit(&end);
    kv_table_unref(table);
    return has_keys;
}
