/* A thread that polls all groups while this replica leads, and proposes changes as an administrator
 * would. It balances the hash shards if that is enabled (balance/hash_balance.h), and always splits,
 * moves and merges ranges (balance/range_round.h). A new leader starts without its observations. */
#ifndef SHARDCTRLER_BALANCER_H
#define SHARDCTRLER_BALANCER_H

#include "base/clock.h"
#include "base/error.h"
#include "cluster/policy/balance_plan.h"
#include "shardctrler/config_machine.h"

struct balancer;
struct json_t;
struct node;
struct rpc;

struct balancer_options {
    uint64_t cluster_id;
    struct rpc *rpc;
    const struct clock *clock;
    struct config_machine *machine;
    struct node *node;
    uint64_t look_ns;  /* between looks at the hash shards */
    uint64_t range_ns; /* between rounds for ranges; 0: there are none */
    struct balance_least least;
};
/* Of these, those that only tests set otherwise. */
struct balancer_options balancer_options_default(void);

/* Begins; the node may not have started yet. gives *out. ERR_BUSY: there is no room for a thread. */
int balancer_create(const struct balancer_options *options, struct balancer **out) MUST_USE;
/* Ends what it has asked, and waits for its thread: between node_stop and node_destroy. NULL is fine. */
void balancer_destroy(struct balancer *balancer);

/* gives the last round's range_report; NULL: there is none. Any thread. */
struct json_t *balancer_range_report(struct balancer *balancer);

#endif
