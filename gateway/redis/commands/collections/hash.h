/* The fields of a hash, with their deadlines. A deadline is a Unix time, and 0 means no TTL.
 *
 *   member tree   the value is [80 00, varint deadline], varint sequence number, the field's value
 *   object_index  for each field with a TTL, the key is the big-endian deadline and the member
 *                 tree's key; the value is the field's size in KiB (varint)
 *   data          the next sequence number (varint)
 *
 * An expired field stays in both trees until it is purged.
 * Each function takes a hash or a missing key, and skips expired fields. Returned names and values
 * live as long as the run of the transaction. */
#ifndef REDIS_COMMANDS_COLLECTIONS_HASH_H
#define REDIS_COMMANDS_COLLECTIONS_HASH_H

#include "base/codec.h"
#include "gateway/redis/commands/collections/members.h"

#define HASH_DEADLINE_MS_MAX ((INT64_C(1) << 48) - 1)
enum { HASH_KEEP_TTL = -1 };

uint64_t hash_count(struct tx *tx, struct object *hash);
/* The earliest deadline, or 0 if no field has a TTL. */
int64_t hash_first_deadline(struct tx *tx, struct object *hash);
/* True if nearly all fields have expired, and the index lists all the others. hash_indexed_fields then
 * returns those in the member tree's order, without reading the expired ones. */
bool hash_prefers_index(struct tx *tx, struct object *hash);
struct members hash_indexed_fields(struct tx *tx, struct object *hash);
bool hash_field_get(struct tx *tx, struct object *hash, struct bytes field, struct bytes *value);

/* For the sweeper. Removes a limited number of expired fields, and reports `hexpired`. */
void hash_purge(struct tx *tx, struct object *hash);

/* ---- for the hash commands; a `key` is one of the member tree ---- */

void hash_decode_field(struct reader *stored, struct member *field);
bool hash_deadline_has_passed(struct tx *tx, int64_t deadline_ms);
/* As call_object for argument 1. A write first purges more fields than it can add, so expired fields
 * cannot pile up. */
struct object *call_hash(struct call *call);
/* Prefetches the index, before these fields change. */
void hash_prefetch_deadlines(struct tx *tx, struct object *hash, const struct bytes *keys,
                             size_t count);
/* The deadline is HASH_KEEP_TTL, 0, or a future time up to HASH_DEADLINE_MS_MAX. Creates the key, and
 * calls object_changed. True: the field is new. */
bool hash_write(struct tx *tx, struct object *hash, struct bytes key, struct bytes value,
                int64_t deadline_ms);
bool hash_remove(struct tx *tx, struct object *hash, struct bytes key); /* true: it existed */

/* ---- for RESTORE ---- */

/* Skips a field whose deadline has passed. */
void hash_stage(struct staging *members, struct staging *index, struct member field);
/* Call it after filling both trees. It calls object_changed. */
void hash_finish_load(struct tx *tx, struct object *hash);

#endif
