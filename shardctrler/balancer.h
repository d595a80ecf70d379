/* Keeps groups balanced, where the log says that somebody wants it (config_machine_balances): a thread that looks at
 * all groups while this replica leads, and asks the log for moves as an administrator does. What it knows is its own,
 * so a new leader's begins anew.
 *
 *   every look_ns       all replicas of all groups are asked how they are and what their shards were asked
 *   every tenth look    their leaders are also asked what shards hold, and moves are planned (balance_keep) from
 *                       that and from the operations since the last plan
 *
 * It begins anew, and so moves nothing for ten looks, when anything is not as the time before: another config, another
 * leader. It moves nothing while a job is under way, a shard is where no config has it, a replica does not answer or
 * wants attention, or a group is too old for jobs. So a group that is ill is not given more, and what was moved shows
 * its effect before anything else moves. */
#ifndef SHARDCTRLER_BALANCER_H
#define SHARDCTRLER_BALANCER_H

#include "base/clock.h"
#include "base/error.h"
#include "cluster/policy/balance_plan.h"
#include "shardctrler/config_machine.h"

struct balancer;
struct node;
struct rpc;

struct balancer_options {
    uint64_t cluster_id;
    struct rpc *rpc;
    const struct clock *clock;
    struct config_machine *machine;
    struct node *node;
    uint64_t look_ns;
    struct balance_least least;
};
/* Of these, those that only tests set otherwise. */
struct balancer_options balancer_options_default(void);

/* Begins; the node may not have started yet. gives *out. ERR_BUSY: there is no room for a thread. */
int balancer_create(const struct balancer_options *options, struct balancer **out) MUST_USE;
/* Ends what it has asked, and waits for its thread: between node_stop and node_destroy. NULL is fine. */
void balancer_destroy(struct balancer *balancer);

#endif
