/* libshardkv watches on the event loop. Listeners with the same store and rows share one watch, which
 * stays open for a few seconds after the last of them has left. */
#ifndef REDIS_STORAGE_ROW_WATCH_H
#define REDIS_STORAGE_ROW_WATCH_H

#include "gateway/redis/storage/store.h"
#include "proto/redis/row_keys.h"

enum row_event_kind {
    /* The first event unless the watch fails: every write that starts from now on is delivered. */
    ROW_WATCH_OPEN,
    ROW_WATCH_CHANGE, /* includes SKV_CHANGE_LOST */
    ROW_WATCH_FAILED, /* the last event: access was denied, or the watch did not open in time */
};
struct row_event {
    enum row_event_kind kind;
    const struct skv_change *change; /* ROW_WATCH_CHANGE */
    bool is_transactional;           /* ROW_WATCH_CHANGE: made by a transaction */
    uint64_t txn;                    /* if so, equal for all its changes */
    const char *error;               /* ROW_WATCH_FAILED: a Redis error */
    int code;                        /* ROW_WATCH_FAILED */
};
/* Runs for the listeners in the order in which they were added. It may add and remove any listener.
 * It may suspend, which delays all events of that store. */
typedef void (*row_event_fn)(void *context, const struct row_event *event);

struct row_listener;

/* What a new watch charges to its user. Callers reserve it first. */
size_t row_watch_cost(size_t key_size);
/* Gives. Neither function suspends or delivers events. */
struct row_listener *row_watch_add(struct store *store, struct bytes row_key, bool is_prefix,
                                   row_event_fn on_event, void *context);
/* The same for some of the changes under a prefix. For events, the user need only read a part of
 * it. */
struct row_listener *row_watch_add_filtered(struct store *store, struct bytes prefix,
                                            enum watch_filter filter, row_event_fn on_event,
                                            void *context);
void row_watch_remove(struct row_listener *listener); /* takes */
/* False: changes may be delayed, because a shard is unreachable or memory is short. */
bool row_watch_is_current(const struct row_listener *listener);

#endif
