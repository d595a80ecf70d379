/* What observer.c (polls and actions) and observer_view.c (their evaluation) share. */
#ifndef SHARDCTRLER_PLACEMENT_OBSERVER_INTERNAL_H
#define SHARDCTRLER_PLACEMENT_OBSERVER_INTERNAL_H

#include "shardctrler/placement/observer.h"
#include "shardctrler/status/poller.h"

struct watched_replica {
    uint64_t id;
    bool is_wanted; /* in this update */
    struct poller_target poll;
    uint64_t polled_ns;
    uint64_t failed_since_ns; /* 0: it has not failed */
    uint64_t unreachable_since_ns;
    uint64_t lagging_since_ns;
    struct traffic_meter traffic;
};

struct watched_group {
    uint64_t id;
    bool is_wanted;
    uint64_t poll_interval_ns;
    ARRAY(struct watched_replica) replicas;
    uint64_t leader_id;        /* 0: none */
    uint64_t led_ns;           /* when it last had one, or was first watched */
    uint64_t term;             /* the highest one of a leader, */
    uint64_t term_instance_id; /* in this instance */
    /* A replica has caught up if it has applied the commit index of a poll at least a second older. */
    uint64_t goal_index;
    uint64_t next_goal_index;
    uint64_t goal_ns;
    struct poller_call *action; /* in flight, or NULL */
    uint64_t acted_ns;          /* when the last one returned */
    uint64_t next_action_ns;
    ARRAY(struct msg_shard_status) sizes;
    uint64_t sizes_ns;
    uint64_t sizes_index;       /* that the leader had applied when it reported them */
    uint64_t departed_in;       /* the first config in which it was seen not joined; 0: it is */
    uint32_t unserved_shard;    /* which it owns, but has not served */
    uint64_t unserved_since_ns; /* 0: there is none */
};

struct observer {
    struct poller *poller;
    uint64_t cluster_id;
    ARRAY(struct watched_group) groups; /* by ascending id */
    ARRAY(struct group_view) views;     /* parallel to `groups` */
    struct traffic_history traffic;
    uint64_t sample_due_ns;
};

struct watched_group *observer__find_group(const struct observer *observer, uint64_t id);
struct watched_replica *observer__find_replica(const struct watched_group *group, uint64_t id);

void observer__choose_leader(struct watched_group *group, uint64_t now_ns);
bool observer__needs_sizes(const struct observer *observer, const struct watched_group *group,
                           const struct watched_replica *leader, uint64_t now_ns);
void observer__build_views(struct observer *observer, const struct config *config, uint64_t now_ns);
void observer__sample(struct observer *observer, uint64_t now_ns, uint64_t now_ms);

#endif
