/* Runs the range planner (cluster/policy/range_plan.h) on a poll. Pure. */
#ifndef SHARDCTRLER_BALANCE_RANGE_ROUND_H
#define SHARDCTRLER_BALANCE_RANGE_ROUND_H

#include "cluster/placement/topology.h"
#include "cluster/policy/range_figures.h"
#include "shardctrler/status/group_poll.h"

struct range_round_input {
    const struct group_poll *poll; /* with ranges and their statistics */
    const struct topology *topology;
    struct range_settings settings;
    uint64_t now_ms;
};

/* Initializes `figures`, and leaves complete steps in `plan`. Both borrow from the poll. */
void range_round_run(const struct range_round_input *input, struct range_plan *plan,
                     struct range_figures *figures);

#endif
