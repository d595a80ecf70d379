/* Read access to hashes, sets and sorted sets for other commands, such as SORT. */
#ifndef REDIS_COMMANDS_COLLECTIONS_COLLECTIONS_H
#define REDIS_COMMANDS_COLLECTIONS_COLLECTIONS_H

#include "redis/storage/tx.h"

/* `hash` is a hash or a missing key. The value lives as long as the run of the transaction. */
bool hash_field_get(struct tx *tx, struct object *hash, struct bytes field, struct bytes *value);
/* Returns the tree_count(object_tree(object)) members of a set or a sorted set, in the order of
 * SMEMBERS or ZRANGE. The array is scratch memory. */
struct bytes *collection_names(struct tx *tx, struct object *object);

#endif
