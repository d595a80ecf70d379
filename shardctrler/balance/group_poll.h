/* Asks all replicas of all groups for their status, and waits for the answers.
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

struct group_poller *group_poller_create(struct rpc *rpc, const struct clock *clock); /* gives */
void group_poller_destroy(struct group_poller *poller);
/* Interrupts the present and all later polls and sleeps. */
void group_poller_stop(struct group_poller *poller);
/* False: the poller was stopped. */
bool group_poller_sleep(struct group_poller *poller, uint64_t until_ns);

/* The result borrows `config`, and lives until the next poll or disconnect. Only the leaders of the
 * previous poll are asked for sizes. */
const struct group_poll *group_poller_poll(struct group_poller *poller, const struct config *config,
                                           struct msg_status_request request);
/* Connections otherwise stay open between polls, because TLS handshakes are costly. */
void group_poller_disconnect(struct group_poller *poller);

/* group_count if the group is not listed. */
size_t group_poll_index(const struct group_poll *poll, uint64_t group_id);

#endif
