/* Unions, intersections and differences of sets and sorted sets. */
#ifndef REDIS_COMMANDS_COLLECTIONS_ALGEBRA_H
#define REDIS_COMMANDS_COLLECTIONS_ALGEBRA_H

#include "gateway/redis/commands/collections/members.h"

enum algebra_operation { ALGEBRA_UNION, ALGEBRA_INTERSECTION, ALGEBRA_DIFFERENCE };
enum algebra_aggregate { ALGEBRA_SUM, ALGEBRA_MIN, ALGEBRA_MAX };

struct algebra_source {
    struct object *object;
    uint64_t size;
    size_t argument;
    double weight;
};

struct algebra {
    enum algebra_operation operation;
    enum algebra_aggregate aggregate;
    int64_t limit; /* on the size of an intersection; 0: none */
    struct algebra_source *sources;
    size_t source_count; /* at least 1 */
};

/* Opens `source_count` keys from argument `first` on, with weight 1. Replies with an error unless
 * each is missing, a set, or of `type`. */
bool algebra_open(struct algebra *algebra, struct call *call, size_t first, enum object_type type);
/* The result is in no particular order. May reorder the sources. */
struct members algebra_evaluate(struct algebra *algebra, struct tx *tx);

#endif
