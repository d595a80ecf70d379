/* Builds an object from a payload. An error reply rolls nothing back, so validation is a separate pass. */
#ifndef REDIS_RDB_LOADER_H
#define REDIS_RDB_LOADER_H

#include "gateway/redis/commands/collections/bulk_load.h"
#include "gateway/redis/rdb/payload.h"

/* False: the value is invalid. */
bool rdb_validate(struct tx *tx, struct rdb_payload *payload, struct bulk_size *size);
/* Takes the results of rdb_validate, and an empty object of rdb_payload_type. A hash whose fields have
 * all expired becomes a missing key. */
void rdb_load(struct tx *tx, struct rdb_payload payload, struct bulk_size size,
              struct object *object);

#endif
