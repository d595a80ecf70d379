/* Builds an object from a payload. An error reply rolls nothing back, so the whole value is decoded
 * before the object changes. */
#ifndef REDIS_RDB_LOADER_H
#define REDIS_RDB_LOADER_H

#include "gateway/redis/commands/staging.h"
#include "gateway/redis/rdb/payload.h"

/* It refers to the payload and to scratch memory. */
struct rdb_value {
    enum object_type type;
    struct bytes string;
    struct staging tree;
    struct staging index;
    struct rdb_kept_element *first_kept; /* what follows a stream's entries */
    struct rdb_kept_element *last_kept;
};

/* False: the value is invalid. */
bool rdb_value_decode(struct tx *tx, struct rdb_payload payload, struct rdb_value *out);
/* `object` is empty, and has the value's type. If all fields of a hash have expired, it is deleted. */
void rdb_value_store(struct tx *tx, const struct rdb_value *value, struct object *object);

#endif
