/* Asks all replicas of all groups for their status at once, and waits for the answers. */
#ifndef SHARDCTRLER_STATUS_GROUP_POLL_H
#define SHARDCTRLER_STATUS_GROUP_POLL_H

#include "base/containers/array.h"
#include "shardctrler/status/poller.h"

/* It has only answers to this poll, from servers of the instance that the config lists. */
struct polled_group {
    const struct config_group *group;
    /* Parallel to group->replicas; NULL: no answer. */
    const struct msg_status_response *replicas[GROUP_REPLICAS_MAX];
    const struct msg_status_response *leader; /* the one with the highest term, or NULL */
    bool has_sizes;                           /* in the status of the leader */
    bool is_healthy; /* all replicas answer, none needs attention, and exactly one leads */
};

/* Zeroed, it is empty. */
struct group_poll {
    const struct config *config;
    struct polled_group *groups; /* those that have not departed, by ascending ID */
    size_t group_count;
    ARRAY(struct poller_target) targets; /* their replicas, in order */
};

struct group_poll_options {
    struct msg_status_request request;
    bool sizes_from_leaders; /* only the leaders of the previous poll are asked for sizes */
    /* True: the group's other replicas need not answer. NULL: the poll waits for all of them. */
    bool (*suffices)(const struct config *config, const struct polled_group *polled);
};

/* Replaces the content of `poll`, which then borrows `config`. Replicas that answered the previous
 * poll keep their connections. If the poller is stopped, it returns with the answers so far. */
void group_poll_run(struct group_poll *poll, struct poller *poller, const struct config *config,
                    const struct group_poll_options *options);
/* Closes the connections, and leaves it empty. */
void group_poll_deinit(struct group_poll *poll);

/* The leader's status, or else another replica's. NULL: none answered. */
const struct msg_status_response *polled_group_status(const struct polled_group *polled);
/* group_count if the group is not listed. */
size_t group_poll_index(const struct group_poll *poll, uint64_t group_id);

#endif
