/* What servers know about the row that the Redis gateway stores for each key, its *head*. The formats
 * are in gateway/redis/storage/layout.h and transaction/head.h. Any thread. */
#ifndef PROTO_REDIS_HEAD_ROW_H
#define PROTO_REDIS_HEAD_ROW_H

#include "base/bytes.h"

enum {
    REDIS_DATABASES = 16,
    REDIS_ALL_DATABASES = (1 << REDIS_DATABASES) - 1, /* a set has a bit for each */
    REDIS_PREFIX_BYTES_MAX = 64,
    REDIS_KEY_BYTES_MAX = 4000,
    /* In the first byte of a head's value. */
    REDIS_TAG_INTENT = 0x0f,
    REDIS_TAG_EXPIRES = 0x10,
};

/* Appends the start of all row keys of a database. */
void redis_database_prefix(struct buf *out, struct bytes prefix, uint32_t db);
/* False: the row is not a head under this prefix. */
bool redis_head_database(struct bytes row_key, struct bytes prefix, uint32_t *db);
/* Advances the key of an auxiliary row past all such rows of its head. Other keys stay unchanged. */
void redis_skip_auxiliary_rows(struct buf *row_key);

#define REDIS_NO_DEADLINE     UINT64_MAX
#define REDIS_INTENT_DEADLINE (UINT64_MAX - 1) /* only a gateway can say whether the key exists */
/* The Unix time in ms at which the key or its last field expires, or one of the above. Any bytes are safe. */
uint64_t redis_head_deadline(struct bytes value);

#endif
