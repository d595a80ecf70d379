/* Bounds what transfers and overdrafts (space/growth.h) add to a full quota. Each count of the rows
 * replaces the leader's estimates with the real growth.
 *
 * If a user has used more of the allowances than all others together, the difference counts only
 * against that user. If a full quota has grown by two overdrafts, the user who caused that may grow
 * no row. A new leader starts with unused allowances. */
#ifndef SHARDKV_SERVICE_QUOTA_EXCESS_H
#define SHARDKV_SERVICE_QUOTA_EXCESS_H

#include "shardkv/service/space/growth.h"

struct excess {                /* all zero while the quota has space */
    uint64_t counted_bytes;    /* growth since the lowest count */
    uint64_t estimated_bytes;  /* net growth that no count has seen */
    uint64_t admitted_bytes;   /* the sum of all `added_bytes` */
    uint64_t uncounted_bytes;  /* the same since the last count */
    struct top_account grower; /* of the counted and estimated bytes */
    struct top_account mover;  /* of the uncounted bytes */
};

bool excess_allows(const struct excess *excess, uint64_t quota_bytes, struct growth growth);
/* Whether so much is unverified that an allowed write must wait for the next count. */
bool excess_awaits_count(const struct excess *excess, uint64_t quota_bytes, struct growth growth);
void excess_admit(struct excess *excess, struct growth growth);
/* `change`: of the rows, since the previous count. `prepared_bytes` are not rows yet. */
void excess_counted(struct excess *excess, struct growth change, uint64_t prepared_bytes);

#endif
