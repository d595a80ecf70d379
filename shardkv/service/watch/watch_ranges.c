/* What watches learn about ordered prefixes: a range shard's keys, its markers, and new prefixes. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "proto/ranges/watch_scope.h"

static struct watch_scope scope_of(const struct watch *watch)
{
    return (struct watch_scope){watch->what, bytes_of(watch->name, watch->name_size)};
}

bool watch__wants_marker(const struct watch *watch, const struct kept_change *change)
{
    return watch->follows_ranges && watch->shard == change->shard &&
           (watch->map_view != 0 ||
            watch_scope_overlaps(scope_of(watch), kept_change_marker(change).keys));
}

bool watch__refuse_hash_only(struct key_watch *hub, struct watch *watch,
                             const struct kv_table *table, const struct shard_map *map)
{
    if (watch->follows_ranges || (!shard_map_is_range(map, watch->shard) &&
                                  watch_scope_prefix_version(scope_of(watch), map) == 0)) {
        return false;
    }
    watch__refuse(hub, watch, table, ERR_DENIED,
                  watch->what == WATCH_TAG
                      ? "keys of an ordered prefix can have this tag; watch a prefix instead, or "
                        "upgrade the client to 0.4 or later"
                      : "the watch overlaps an ordered prefix; upgrade the client to 0.4 or later");
    return true;
}

bool watch__is_fenced(const struct watch *watch, const struct shard_map *map)
{
    return !watch->resume && !shard_map_is_range(map, watch->shard) &&
           !key_interval_is_empty(map->fence) &&
           watch_scope_reaches_prefix(scope_of(watch), &(struct shard_range){.keys = map->fence});
}

void watch__describe_shard(struct watch *watch, const struct shard_map *map, uint64_t newest,
                           struct msg_watch_keys_response *response, struct buf *storage)
{
    if (shard_map_is_range(map, watch->shard)) {
        struct key_interval keys =
            watch__redact_keys(watch, map, shard_map_keys(map, watch->shard), storage);
        response->range = key_interval_is_empty(keys) ? (struct key_interval){0} : keys;
    } else {
        response->prefix_version = watch_scope_prefix_version(scope_of(watch), map);
        if (response->prefix_version == 0) {
            return;
        }
    }
    response->newest = newest;
    response->shard_count = map->shard_count;
    if (response->after == newest) {
        watch->prefix_version = response->prefix_version;
    }
}

static void announce(struct key_watch *hub, struct watch *watch, const struct kv_table *table)
{
    if (shard_map_is_range(table->map, watch->shard) ||
        watch_scope_prefix_version(scope_of(watch), table->map) <= watch->prefix_version) {
        return;
    }
    uint64_t told = hub->told[watch->shard].number;
    watch->after = told > watch->after ? told : watch->after;
    if (!watch__refuse_hash_only(hub, watch, table, table->map)) {
        struct msg_watch_keys_response response = {.after = watch->after};
        struct buf storage = {0};
        watch__describe_shard(watch, table->map, watch->after, &response, &storage);
        watch__answer(hub, watch, 0, NULL, &response);
        buf_deinit(&storage);
    }
}

void watch__note_live(struct key_watch *hub, const struct watch *watch,
                      const struct kv_table *table)
{
    if (!shard_map_is_range(table->map, watch->shard) &&
        watch_scope_prefix_version(scope_of(watch), table->map) > watch->prefix_version) {
        hub->announced_prefixes = 0;
    }
}

void watch__announce_prefixes(struct key_watch *hub, const struct kv_table *table)
{
    if (table->map == NULL || table->map->prefix_count == hub->announced_prefixes) {
        return;
    }
    hub->announced_prefixes = table->map->prefix_count;
    for (struct watcher *watcher = hub->watchers; watcher != NULL; watcher = watcher->next) {
        struct watch *next = NULL;
        for (struct watch *watch = watcher->watches; watch != NULL; watch = next) {
            next = watch->next_of_watcher;
            if (watch->state == WATCH_LIVE) {
                announce(hub, watch, table);
            }
        }
    }
}
