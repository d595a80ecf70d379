/* A cluster with two groups, of which only the first has joined, and a client. */
#ifndef TESTS_INTEGRATION_LOCKS_TWO_GROUPS_H
#define TESTS_INTEGRATION_LOCKS_TWO_GROUPS_H

#include "client/shardkv.h"
#include "support/cluster/harness.h"

enum { HANG_S = 60, HANG_MS = HANG_S * 1000 };

extern struct cluster cluster;
extern struct skv_client *client;

void two_groups_start(void);
void two_groups_stop(void);
/* Another client (gives). */
struct skv_client *two_groups_connect(uint32_t outstanding_max);
/* Starts to migrate all shards to the second group. */
void two_groups_migrate(void);
void two_groups_kill_leader(uint64_t group);
/* Suspends or resumes all replicas of the first group. */
void two_groups_pause(void);
void two_groups_resume(void);

#endif
