/* Runs a simulated workload on ordered keys. After the first join, the prefixes of the workloads' keys
 * become ordered. An administrator then splits, merges and moves their ranges constantly. */
#ifndef TESTS_SIM_CHURN_H
#define TESTS_SIM_CHURN_H

#include "proto/messages/messages.h"
#include "sim/cluster/cluster.h"

enum churn_mode {
    CHURN_OFF,
    CHURN_RANGES,    /* the test crashes leaders itself */
    CHURN_FAILOVERS, /* a leader also crashes and restarts in each step of those changes */
};

/* Applies to the clusters that are created afterward. */
void churn_set_mode(enum churn_mode mode);
/* A counter of sometimes.h that those clusters should have raised, but have not. NULL: none. */
const char *churn_missing(void);
bool churn_is_enabled(void);

struct churn *churn_start(struct cluster *cluster); /* gives; blocks */
/* The next three accept NULL. A pause waits for the change that is in flight. */
void churn_pause(struct churn *churn);
void churn_resume(struct churn *churn);
void churn_destroy(struct churn *churn);
bool churn_is_requesting(const struct churn *churn);

/* Moves a key into a range of that group. From then on ranges only split and merge within their
 * groups, and no leader crashes, so a test can rely on owners and measure latency. */
void churn_pin_key(struct churn *churn, const char *key, uint64_t group);
/* Applies one step, which must be possible. */
void cluster_change_range(struct cluster *cluster, struct range_step step);

void admin_begin_fence(struct admin *admin, const char *prefix, struct admin_change *change);
/* Waits until no fence stands. Returns whether the prefix is ordered. */
bool cluster_await_prefix(struct cluster *cluster, const char *prefix);

#endif
