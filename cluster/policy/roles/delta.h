/* A *delta* is the result of a local change (roles_change_is_local): the new state of the entries
 * that it names. Servers receive, forward and store deltas instead of all rules. The controllers
 * create them from NODE_LEVEL_V0_5. Pure.
 *
 * It is an update (proto/roles/wire.h) with this body:
 *     varint version before, sized user, sized role, sized prefix, roles_encode of roles_init_part */
#ifndef CLUSTER_POLICY_ROLES_DELTA_H
#define CLUSTER_POLICY_ROLES_DELTA_H

#include "base/containers/array.h"
#include "cluster/policy/roles/entries.h"

struct roles_history_item {
    uint64_t from_version;
    uint64_t version;
    size_t offset; /* in `deltas` */
};
/* The latest deltas, without a gap. It is empty when zeroed. */
struct roles_history {
    struct buf deltas;
    ARRAY(struct roles_history_item) items;
};

/* Also for rules that were changed in another way. */
void roles_history_clear(struct roles_history *history);
/* Adds the delta of a local change, which has turned `from_version` into `roles`. */
void roles_history_record(struct roles_history *history, uint64_t from_version,
                          const struct roles *roles, const struct roles_change *change);

struct roles_span {
    uint64_t from_version;
    uint64_t version;
};
/* The list of deltas between two versions; empty if it is not known. Valid until the next change. */
struct bytes roles_history_find(const struct roles_history *history, struct roles_span span);

/* Whether one delta of the list starts at exactly these rules. */
bool roles_deltas_continue(const struct roles *roles, struct bytes list);
/* Applies each delta of the list that starts at the rules' version then, and skips the others.
 * `history` may be NULL. */
void roles_deltas_apply(struct roles *roles, struct bytes list, struct roles_history *history);

#endif
