/* Polls the status of every replica, turns the answers into the planner's view of the groups, and
 * sends the planner's membership actions. It never waits for a server: each update takes the answers
 * that have arrived, and asks again where that is due. One thread. */
#ifndef SHARDCTRLER_PLACEMENT_OBSERVER_H
#define SHARDCTRLER_PLACEMENT_OBSERVER_H

#include "base/rpc/rpc.h"
#include "cluster/placement/plan.h"
#include "proto/messages/messages.h"
#include "raft/core/types.h"
#include "shardctrler/placement/traffic.h"

struct observer;

struct observer_input {
    const struct topology *topology;
    const struct config *config;
    const struct raft_membership *controllers;
    uint64_t now_ms; /* Unix time */
};

struct observer *observer_create(struct rpc *rpc, uint64_t cluster_id); /* gives */
/* Cancels its calls. NULL is fine. */
void observer_destroy(struct observer *observer);

/* Sets the groups of `view`, which live until the next update. Returns the time until that is due. */
uint64_t observer_update(struct observer *observer, const struct observer_input *input,
                         struct cluster_view *view);
/* Sends a membership change or a transfer to the group's leader, unless one is in flight. */
void observer_act(struct observer *observer, const struct topology *topology,
                  const struct action *action);
/* Sends a member's address to one replica, which need not lead, and ignores the result. */
void observer_set_address(struct observer *observer, uint64_t group_id, uint64_t recipient_id,
                          uint64_t member_id, const char *address);

/* These return data that lives until the next update. */
/* The last status of a replica that responds, or NULL. */
const struct msg_status_response *observer_status(const struct observer *observer,
                                                  uint64_t group_id, uint64_t replica_id);
/* The estimated size of a shard at a group; all zero if it is not known. */
struct msg_shard_status observer_shard(const struct observer *observer, uint64_t group_id,
                                       uint32_t shard);
/* For how long the group's leader has not served *shard, which the config assigns to it; 0: it serves all. */
uint64_t observer_unserved_ms(const struct observer *observer, uint64_t group_id, uint32_t *shard);
uint64_t observer_keys(const struct observer *observer, uint64_t group_id);
/* The address at which a replica is polled; "" if it is not. */
const char *observer_address(const struct observer *observer, uint64_t group_id,
                             uint64_t replica_id);
const struct traffic_history *observer_traffic(const struct observer *observer);

#endif
