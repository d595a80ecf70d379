/* Sorted sets. Besides the member tree (members.h), a sorted set has an index in object_index:
 *
 *   key     the score, then the member's name
 *   value   empty
 *
 * A score is a big-endian IEEE 754 double. A negative score has all bits inverted, and any other
 * only the sign bit, so that the bytes sort as the numbers do. -0 is stored as 0.
 *
 * Ranks here are those of the index, as ZRANK returns them. A `key` is one of the member tree. */
#ifndef REDIS_COMMANDS_COLLECTIONS_ZSET_H
#define REDIS_COMMANDS_COLLECTIONS_ZSET_H

#include "base/codec.h"
#include "gateway/redis/commands/collections/members.h"

double zset_get_score(struct tx *tx, struct reader *reader);

/* The number of members that sort before this score and name. */
uint64_t zset_rank(struct tx *tx, struct object *zset, const struct member *member);
/* The number of members with a smaller score or name. As in Redis, the second is meaningful only if
 * the names ascend with the ranks. */
uint64_t zset_count_below_score(struct tx *tx, struct object *zset, double score, bool or_equal);
uint64_t zset_count_below_name(struct tx *tx, struct object *zset, struct bytes name,
                               bool or_equal);
struct members zset_range(struct tx *tx, struct object *zset, struct rank_range range,
                          bool reverse);

/* Prefetches what zset_count_below_score needs. */
void zset_prefetch_scores(struct tx *tx, struct object *zset, const double *scores, size_t count);
/* Prefetches the index at the keys' current scores, and at `updates` unless that is NULL. */
void zset_prefetch_index(struct tx *tx, struct object *zset, const struct bytes *keys,
                         const struct member *updates, size_t count);
void zset_stage(struct staging *members, struct staging *index, struct bytes name, double score);
/* After these two, the caller calls object_changed. */
void zset_put(struct tx *tx, struct object *zset, struct bytes key, const struct member *member);
bool zset_remove(struct tx *tx, struct object *zset, struct bytes key);
/* Marks the object as changed unless the range is empty. */
void zset_remove_range(struct tx *tx, struct object *zset, struct rank_range range);

/* ---- zset_commands.c ---- */

struct zadd_options {
    bool nx;
    bool xx;
    bool gt;
    bool lt;
    bool ch;
    bool incr;
};

/* Runs ZADD on argument 1, and replies. */
void zset_run_add(struct call *call, struct zadd_options options, struct members updates);

#endif
