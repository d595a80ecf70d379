/* Kv.Clock: lets a watcher date the changes of a term by its own clock (docs/internals/snapshots.md).
 *
 * The reply does not confirm leadership. It names a term and that term's clock, which is also
 * correct if the leader has been replaced. Any thread. */
#include "shardkv/service/service_internal.h"

#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <stdlib.h>

static int read_clock(struct kv_service *service, struct msg_clock_response *out)
{
    const struct clock *clock = service->options.clock;
    struct node_status *status = mem_alloc(sizeof(*status));
    node_status(service->options.node, status);
    int error = 0;
    if (status->role != NODE_LEADER) {
        error = ERR_NOT_LEADER;
    } else if (clock == NULL) {
        error = ERR_UNSUPPORTED;
    } else {
        out->stamp.term = status->raft.term;
        out->stamp.time_us = (clock_now_ns(clock) + status->log_time_less_clock_ns) / NS_PER_US;
        out->unix_time_us = clock_wall_ns(clock) / NS_PER_US;
    }
    free(status);
    return error;
}

static void handle_clock(void *context, struct rpc_call *call, struct bytes bytes,
                         struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_clock_request request;
    struct msg_clock_response response = {0};
    int error = msg_clock_request_decode(bytes, &request);
    error = error != 0 ? error : service__check_cluster(service, request.header.cluster_id);
    error = error != 0 ? error : read_clock(service, &response);
    service__fill_header(service, 0, error, NULL, &response.header);
    struct buf reply = {0};
    msg_clock_response_encode(&response, &reply);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &reply);
    buf_deinit(&reply);
}

int service__add_clock(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_KV_CLOCK, handle_clock, service);
}
