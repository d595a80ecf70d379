/* The commands and replies that hashes, sets and sorted sets share. The key is argument 1. */
#ifndef REDIS_COMMANDS_COLLECTIONS_GENERIC_H
#define REDIS_COMMANDS_COLLECTIONS_GENERIC_H

#include "gateway/redis/commands/collections/members.h"

enum member_format {
    MEMBER_NAME = 1 << 0,
    MEMBER_VALUE = 1 << 1,
    MEMBER_SCORE = 1 << 2,
    MEMBER_NESTED = 1 << 3, /* each member is an array of two elements */
};

/* Writes no header. `format` is a combination of the flags above. */
void members_reply(struct reply *reply, struct members members, unsigned format);
/* Writes an array header, and returns the format for `count` members. `with` is 0, MEMBER_VALUE or
 * MEMBER_SCORE; pairs are flat in RESP2 and nested in RESP3. */
unsigned members_reply_header(struct reply *reply, size_t count, unsigned with);
void members_reply_array(struct reply *reply, struct members members, unsigned with);
void members_reply_set(struct reply *reply, struct members members);

void collection_run_count(struct call *call, enum object_type type);
void collection_run_remove(struct call *call, enum object_type type);
/* Replies with MEMBER_VALUE or MEMBER_SCORE, or if `part` is 0 with whether the member exists.
 * A command with variable arity replies with an array. */
void collection_run_lookup(struct call *call, enum object_type type, unsigned part);
/* Replaces the key with a set or a sorted set of distinct members, and replies with their number. */
void collection_store(struct call *call, enum object_type type, struct members members);
void collection_store_at(struct call *call, size_t index, enum object_type type,
                         struct members members, const char *event);
/* Parses "key [count]". Returns NULL after an error reply. */
struct object *collection_parse_pop(struct call *call, enum object_type type, uint64_t *count);

/* ---- member_scan.c ---- */

void collection_run_scan(struct call *call, enum object_type type);

/* ---- sampling.c ---- */

enum { SAMPLE_REPEATS_MAX = 10 * 1000 * 1000 }; /* bounds the time that a small request can take */
#define SAMPLE_DIFFERENCE "A count below -10,000,000 is out of range."

/* Chooses up to `count` distinct members uniformly. */
struct members members_sample(struct tx *tx, struct object *object, uint64_t count);
void collection_run_random(struct call *call, enum object_type type);

#endif
