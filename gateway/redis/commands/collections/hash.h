/* The fields of a hash, with their deadlines. A deadline is a Unix time, and 0 means no TTL.
 *
 * Each function takes a hash or a missing key, and skips expired fields. Returned names and values
 * live as long as the run of the transaction. */
#ifndef REDIS_COMMANDS_COLLECTIONS_HASH_H
#define REDIS_COMMANDS_COLLECTIONS_HASH_H

#include "gateway/redis/commands/collections/members.h"

#define HASH_DEADLINE_MS_MAX ((INT64_C(1) << 48) - 1)

uint64_t hash_count(struct tx *tx, struct object *hash);
/* The earliest deadline, or 0 if no field has a TTL. */
int64_t hash_first_deadline(struct tx *tx, struct object *hash);
bool hash_field_get(struct tx *tx, struct object *hash, struct bytes field, struct bytes *value);
/* Lists the fields in parts, in scratch memory; a small hash is in insertion order. `rank` starts
 * as 0. False: there are no more. A part may be empty. */
bool hash_next_fields(struct tx *tx, struct object *hash, uint64_t *rank, struct members *part);

/* Stores the name, `value` and `expire_at_ms` (at most HASH_DEADLINE_MS_MAX). A deadline that has
 * passed removes the field. Creates the key, and calls object_changed. True: the field is new. */
bool hash_put(struct tx *tx, struct object *hash, const struct member *field);

#endif
