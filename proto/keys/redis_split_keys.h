/* Where a range of an ordered prefix may split the rows of a Redis gateway, under any key prefix. */
#ifndef PROTO_REDIS_SPLIT_KEYS_H
#define PROTO_REDIS_SPLIT_KEYS_H

#include "proto/keys/redis_event_keys.h"
#include "proto/keys/redis_page_key.h"

#define REDIS_CHANNELS_TAG "{channels}"

/* Row versions order the messages of all channels, so these rows must stay in one shard. Returns the
 * longest prefix of `key` that does not separate them. */
static inline struct bytes redis_channels_bound(struct bytes key)
{
    size_t size = sizeof(REDIS_CHANNELS_TAG) - 1;
    const uint8_t *tag =
        key.data != NULL ? memmem(key.data, key.size, REDIS_CHANNELS_TAG, size) : NULL;
    return tag != NULL ? bytes_of(key.data, (size_t)(tag - key.data) + size) : key;
}

/* The part of a row's key from which an automatic split may take its bound. A Redis key thus shares a
 * shard with its pages and events. */
static inline struct bytes redis_split_key(struct bytes key)
{
    bool is_auxiliary = key.data != NULL && (is_redis_page_key(key) || is_redis_event_key(key));
    const uint8_t *head_end = is_auxiliary ? memmem(key.data, key.size, "\0\1", 2) : NULL;
    return redis_channels_bound(head_end != NULL ? bytes_of(key.data, (size_t)(head_end - key.data))
                                                 : key);
}

#endif
