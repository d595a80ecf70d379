/* Recognizes the rows in which the Redis gateway stores pages and decisions (gateway/redis/storage/layout.h),
 * under any key prefix. A gateway deletes a page while its head does not refer to it, which affects
 * a restore. */
#ifndef PROTO_REDIS_PAGE_KEY_H
#define PROTO_REDIS_PAGE_KEY_H

#include "base/bytes.h"

#include <ctype.h>
#include <string.h>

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

static inline bool is_redis_page_key(struct bytes key)
{
    return is_redis_auxiliary_key(key, 'p');
}

/* Only gateways of version 0.3 write these rows. */
static inline bool is_redis_decision_key(struct bytes key)
{
    return is_redis_auxiliary_key(key, 'd');
}

#endif
