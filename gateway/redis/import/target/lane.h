/* The stored lanes of protocol.h. They share the hidden database of the function catalogs. */
#ifndef REDIS_IMPORT_TARGET_LANE_H
#define REDIS_IMPORT_TARGET_LANE_H

#include "gateway/redis/import/target/protocol.h"
#include "gateway/redis/storage/tx.h"

struct stored_lane {
    struct tx *tx;
    struct object *object;
    struct bytes stamp;
    struct bytes checkpoint;
};

struct stored_lane stored_lane_get(struct tx *tx, unsigned number);
void stored_lane_put(const struct stored_lane *lane);
/* Aborts unless the lane has this stamp. The commit checks that only after stored_lane_put. */
void stored_lane_require(const struct stored_lane *lane, struct bytes stamp);

#endif
