/* What servers know about the rows behind the Redis gateway's keyspace notifications
 * (docs/internals/redis-gateway.md). It holds under any key prefix. */
#ifndef PROTO_REDIS_EVENT_KEYS_H
#define PROTO_REDIS_EVENT_KEYS_H

#include "base/bytes.h"

#include <string.h>

#define REDIS_EVENT_SUFFIX   "\0\2e"                      /* ends the key of an event row */
#define REDIS_SETTING_SUFFIX "\0\2notify-keyspace-events" /* follows a database's prefix */

/* These numbers are part of the wire format: see WatchKeysRequest.Filter. */
enum watch_filter {
    WATCH_FILTER_NONE = 0,
    WATCH_FILTER_REDIS_HEADS = 1,
    WATCH_FILTER_REDIS_EVENTS = 2,
};

static inline bool is_redis_event_key(struct bytes key)
{
    size_t size = sizeof(REDIS_EVENT_SUFFIX) - 1;
    return key.size > size && memcmp(key.data + key.size - size, REDIS_EVENT_SUFFIX, size) == 0;
}

/* The prefix of the database whose setting has this key. Empty: it is not a setting. */
static inline struct bytes redis_setting_database(struct bytes key)
{
    size_t size = sizeof(REDIS_SETTING_SUFFIX) - 1;
    bool matches =
        key.size > size && memcmp(key.data + key.size - size, REDIS_SETTING_SUFFIX, size) == 0;
    return bytes_of(key.data, matches ? key.size - size : 0);
}

#endif
