/* Recognizes the rows in which the Redis gateway stores pages (redis/storage/layout.h), under any key
 * prefix. A gateway deletes a page while its head does not refer to it, which affects a restore. */
#ifndef PROTO_REDIS_PAGE_KEY_H
#define PROTO_REDIS_PAGE_KEY_H

#include "base/bytes.h"

#include <ctype.h>
#include <string.h>

static inline bool is_redis_page_key(struct bytes key)
{
    enum { ID_DIGITS = 24 };
    if (key.size <= ID_DIGITS || key.data[key.size - ID_DIGITS - 1] != 'p') {
        return false;
    }
    for (size_t i = key.size - ID_DIGITS; i < key.size; i++) {
        if (!isxdigit(key.data[i])) {
            return false;
        }
    }
    return memmem(key.data, key.size, "\0\1", 2) != NULL;
}

#endif
