/* Read access to hashes for other commands, such as SORT. */
#ifndef REDIS_COMMANDS_COLLECTIONS_COLLECTIONS_H
#define REDIS_COMMANDS_COLLECTIONS_COLLECTIONS_H

#include "gateway/redis/storage/tx.h"

/* `hash` is a hash or a missing key. The value lives as long as the run of the transaction. */
bool hash_field_get(struct tx *tx, struct object *hash, struct bytes field, struct bytes *value);

#endif
