/* Recognizes the Redis gateway's rows by their keys, under any key prefix. The formats are in
 * gateway/redis/storage/layout.h, and docs/internals/redis-gateway.md explains the rows. Pure. */
#ifndef PROTO_REDIS_ROW_KEYS_H
#define PROTO_REDIS_ROW_KEYS_H

#include "base/bytes.h"

#include <ctype.h>
#include <string.h>

#define REDIS_EVENT_SUFFIX   "\0\2e"                      /* ends the key of an event row */
#define REDIS_SETTING_SUFFIX "\0\2notify-keyspace-events" /* follows a database's prefix */
#define REDIS_CHANNELS_TAG   "{channels}"
/* A *guard* row shows in each shard that an import is following. Its key is the gateway's prefix, this
 * infix, and a u32 that selects the shard. */
#define REDIS_GUARD_INFIX "\0\2import-guard"

/* These numbers are part of the wire format: see WatchKeysRequest.Filter. */
enum watch_filter {
    WATCH_FILTER_NONE = 0,
    WATCH_FILTER_REDIS_HEADS = 1,
    WATCH_FILTER_REDIS_EVENTS = 2,
};

/* What precedes `infix`, if exactly `tail_bytes` follow it. Otherwise empty. */
static inline struct bytes redis_key_before(struct bytes key, struct bytes infix, size_t tail_bytes)
{
    size_t size = infix.size + tail_bytes;
    bool matches =
        key.size > size && memcmp(key.data + key.size - size, infix.data, infix.size) == 0;
    return bytes_of(key.data, matches ? key.size - size : 0);
}
#define REDIS_KEY_BEFORE(key, infix, tail_bytes)                                                   \
    redis_key_before(key, bytes_of(infix, sizeof(infix) - 1), tail_bytes)

static inline bool is_redis_event_key(struct bytes key)
{
    return REDIS_KEY_BEFORE(key, REDIS_EVENT_SUFFIX, 0).size > 0;
}

/* The prefix of the database whose setting has this key. Empty: it is not a setting. */
static inline struct bytes redis_setting_database(struct bytes key)
{
    return REDIS_KEY_BEFORE(key, REDIS_SETTING_SUFFIX, 0);
}

/* The gateway's prefix. Empty: the key is not a guard's. */
static inline struct bytes redis_guard_prefix(struct bytes key)
{
    return REDIS_KEY_BEFORE(key, REDIS_GUARD_INFIX, sizeof(uint32_t));
}

static inline bool is_redis_auxiliary_key(struct bytes key, uint8_t kind)
{
    enum { ID_DIGITS = 24 };
    if (key.size <= ID_DIGITS || key.data[key.size - ID_DIGITS - 1] != kind) {
        return false;
    }
    for (size_t i = key.size - ID_DIGITS; i < key.size; i++) {
        if (!isxdigit(key.data[i])) {
            return false;
        }
    }
    return memmem(key.data, key.size, "\0\1", 2) != NULL;
}

/* A gateway deletes a page while its head does not refer to it, which affects a restore. */
static inline bool is_redis_page_key(struct bytes key)
{
    return is_redis_auxiliary_key(key, 'p');
}

/* Only gateways of version 0.3 write these rows. */
static inline bool is_redis_decision_key(struct bytes key)
{
    return is_redis_auxiliary_key(key, 'd');
}

/* Row versions order the messages of all channels, so these rows must stay in one shard. Returns the
 * longest prefix of `key` that does not separate them. */
static inline struct bytes redis_channels_bound(struct bytes key)
{
    size_t size = sizeof(REDIS_CHANNELS_TAG) - 1;
    const uint8_t *tag =
        key.data != NULL ? memmem(key.data, key.size, REDIS_CHANNELS_TAG, size) : NULL;
    return tag != NULL ? bytes_of(key.data, (size_t)(tag - key.data) + size) : key;
}

#endif
