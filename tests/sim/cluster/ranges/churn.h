/* Runs a simulated workload on ordered keys. After the first join, the prefixes of the workloads' keys
 * become ordered. An administrator then splits, merges and moves their ranges constantly. */
#ifndef TESTS_SIM_CHURN_H
#define TESTS_SIM_CHURN_H

#include "sim/cluster/cluster.h"

/* Applies to the clusters that are created afterward. */
void churn_enable(bool enabled);
bool churn_is_enabled(void);

struct churn *churn_start(struct cluster *cluster); /* gives; blocks */
/* The next three accept NULL. A pause waits for the change that is in flight. */
void churn_pause(struct churn *churn);
void churn_resume(struct churn *churn);
void churn_destroy(struct churn *churn);

void admin_begin_fence(struct admin *admin, const char *prefix, struct admin_change *change);
/* Waits until no fence stands. Returns whether the prefix is ordered. */
bool cluster_await_prefix(struct cluster *cluster, const char *prefix);

#endif
