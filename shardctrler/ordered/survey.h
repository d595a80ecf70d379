/* Asks all replicas of a config's groups for their status and shard map. Any thread; does not block. */
#ifndef SHARDCTRLER_ORDERED_SURVEY_H
#define SHARDCTRLER_ORDERED_SURVEY_H

#include "base/rpc/rpc.h"
#include "proto/messages/messages.h"

struct survey_options {
    struct rpc *rpc;
    uint64_t cluster_id;
    bool with_sizes;
    uint64_t timeout_ns;
    /* Runs once, perhaps before survey_start returns: when each group's leader has answered, or all calls
     * have ended. It borrows one status for each group that answered, the leader's if possible. It must
     * not block. */
    void (*done)(void *context, const struct msg_status_response *statuses, size_t count);
    void *context;
};

void survey_start(const struct survey_options *options, const struct config *config);

#endif
