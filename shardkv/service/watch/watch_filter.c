/* Selects the changes and values that a watch receives: see WatchKeysRequest.Filter. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "server/auth/auth.h"

bool watch__passes(const struct key_watch *hub, const struct watch *watch,
                   const struct kept_change *change)
{
    if (watch->filter == NULL || change->kind == KEY_MARKER) {
        return true;
    }
    const struct filtered_change filtered = {
        .key = change->key,
        .value = change->value,
        .expiry_ms = change->ttl_ms != 0 ? change->unix_ms + change->ttl_ms : 0,
        .is_put = change->kind == KEY_PUT,
        .has_expired = change->kind == KEY_EXPIRED};
    bool passes = watch->filter->passes(&filtered);
    if (!passes || !watch->filter->authorizes_each_key) {
        return passes;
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
    return change->kind == KEY_MARKER ||
           (watch->filter != NULL ? watch->filter->sends_values : change->kind == KEY_PUT);
}
