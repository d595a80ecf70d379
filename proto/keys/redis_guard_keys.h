/* The rows that show in every shard that a Redis import is following (docs/internals/redis-gateway.md).
 * Such a key is the gateway's prefix, the infix, and a u32 that selects the shard. */
#ifndef PROTO_REDIS_GUARD_KEYS_H
#define PROTO_REDIS_GUARD_KEYS_H

#include "base/bytes.h"

#include <string.h>

#define REDIS_GUARD_INFIX "\0\2import-guard"

/* The gateway's prefix. Empty: the key is not a guard's. */
static inline struct bytes redis_guard_prefix(struct bytes key)
{
    size_t size = sizeof(REDIS_GUARD_INFIX) - 1;
    size_t tail = size + sizeof(uint32_t);
    bool matches =
        key.size > tail && memcmp(key.data + key.size - tail, REDIS_GUARD_INFIX, size) == 0;
    return bytes_of(key.data, matches ? key.size - tail : 0);
}

#endif
