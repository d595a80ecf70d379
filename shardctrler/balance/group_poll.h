/* Asks all replicas of all groups for their status.
 * One thread, except for group_poller_stop. */
#ifndef SHARDCTRLER_BALANCE_GROUP_POLL_H
#define SHARDCTRLER_BALANCE_GROUP_POLL_H

#include "base/clock.h"
#include "base/rpc/rpc.h"
#include "proto/messages/messages.h"

struct polled_group {
    const struct config_group *group;
    /* Parallel to group->replicas; NULL: no answer. */
    const struct msg_status_response *replicas[GROUP_REPLICAS_MAX];
    const struct msg_status_response *leader; /* or NULL */
    bool has_sizes;                           /* in the status of the leader */
    bool is_healthy; /* all replicas answer, none needs attention, and exactly one leads */
};

struct group_poll {
    const struct config *config;
    struct polled_group *groups; /* those that have not departed, by ascending ID */
    size_t group_count;
};

struct group_poller;

struct group_poller_options {
    struct rpc *rpc;
    const struct clock *clock;
    uint64_t timeout_ns;
    /* A poll ends as soon as each group's leader has answered, and asks all replicas for sizes.
     * Otherwise only the leaders of the previous poll are asked for them. */
    bool leaders_suffice;
};

struct group_poller *group_poller_create(const struct group_poller_options *options); /* gives */
void group_poller_destroy(struct group_poller *poller);
/* Interrupts the present and all later polls and sleeps. */
void group_poller_stop(struct group_poller *poller);
/* False: the poller was stopped. */
bool group_poller_sleep(struct group_poller *poller, uint64_t until_ns);

/* Blocks. The result borrows `config`, and lives until the next poll or disconnect. */
const struct group_poll *group_poller_poll(struct group_poller *poller, const struct config *config,
                                           struct msg_status_request request);
/* The same without blocking. `done` runs once on any thread, perhaps before this returns. It must not
 * block, and may destroy the poller. */
typedef void (*group_poll_fn)(void *context, const struct group_poll *poll);
void group_poller_start(struct group_poller *poller, const struct config *config,
                        struct msg_status_request request, group_poll_fn done, void *context);
/* Connections otherwise stay open between polls, because TLS handshakes are costly. */
void group_poller_disconnect(struct group_poller *poller);

/* The leader's status, or else another replica's. NULL: none answered. */
const struct msg_status_response *polled_group_status(const struct polled_group *polled);
/* group_count if the group is not listed. */
size_t group_poll_index(const struct group_poll *poll, uint64_t group_id);

#endif
