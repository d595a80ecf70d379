#ifndef REDIS_COMMANDS_KEYS_TYPE_NAME_H
#define REDIS_COMMANDS_KEYS_TYPE_NAME_H

#include "gateway/redis/storage/tx.h"

/* The name that TYPE returns and SCAN accepts. */
static inline const char *object_type_name(enum object_type type)
{
    static const char *const names[] = {
        [OBJECT_NONE] = "none",     [OBJECT_STRING] = "string", [OBJECT_LIST] = "list",
        [OBJECT_SET] = "set",       [OBJECT_ZSET] = "zset",     [OBJECT_HASH] = "hash",
        [OBJECT_STREAM] = "stream",
    };
    return names[type];
}

#endif
