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

#endif
