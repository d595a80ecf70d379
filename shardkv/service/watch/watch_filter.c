/* Selects the changes and values that a watch receives: see WatchKeysRequest.Filter.
 * REDIS_EVENTS also passes the puts of late heads. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "proto/redis/late_head.h"
#include "server/auth/auth.h"

static bool is_late_head(const struct kept_change *change)
{
    return change->ttl_ms != 0 &&
           redis_head_is_late(change->value, change->unix_ms + change->ttl_ms) &&
           may_be_redis_head(change->key);
}

static bool matches(enum watch_filter filter, const struct kept_change *change)
{
    if (filter == WATCH_FILTER_REDIS_HEADS || change->kind == KEY_EXPIRED) {
        return may_be_redis_head(change->key) && !redis_head_is_placeholder(change->value);
    }
    return change->kind == KEY_PUT && (is_redis_event_key(change->key) || is_late_head(change));
}

bool watch__passes(const struct key_watch *hub, const struct watch *watch,
                   const struct kept_change *change)
{
    if (watch->filter == WATCH_FILTER_NONE || change->kind == KEY_MARKER) {
        return true;
    }
    if (!matches(watch->filter, change)) {
        return false;
    }
    if (watch->filter == WATCH_FILTER_REDIS_HEADS) {
        return true; /* caches rely on every change, so this watch ends with its permission */
    }
    struct watcher *watcher = watch->watcher;
    if (watcher->checked_shard != change->shard || watcher->checked_number != change->number) {
        watcher->checked_shard = change->shard;
        watcher->checked_number = change->number;
        watcher->may_read = !auth_is_on(hub->guard) ||
                            auth_may_read_key(hub->options.auth, watcher->caller, change->key);
    }
    return watcher->may_read;
}

bool watch__wants_value(const struct watch *watch, const struct kept_change *change)
{
    return change->kind == KEY_MARKER || watch->filter == WATCH_FILTER_REDIS_EVENTS ||
           (watch->filter == WATCH_FILTER_NONE && change->kind == KEY_PUT);
}
