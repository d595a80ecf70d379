/* Admin.Compact: starts a compaction of this replica's store, or reports how it went. */
#include "proto/methods.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/service/space/reclaimer.h"

static const char *explain(int error)
{
    switch (error) {
    case ERR_NO_SPACE:
        return "the disk has too little free space for the compaction's output; delete more keys "
               "or enlarge the disk";
    case ERR_BUSY:
        return "the replica is installing a Raft snapshot; try again";
    case ERR_NOT_FOUND:
        return "the replica has restarted since the compaction began; try again";
    default:
        return NULL;
    }
}

static void handle_compact(void *context, struct rpc_call *call, struct bytes request,
                           struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct reclaimer *reclaimer = service->options.reclaimer;
    struct msg_compact_request message;
    struct msg_compact_response response = {0};
    int error = msg_compact_request_decode(request, &message);
    error = error != 0 ? error : service__check_cluster(service, message.cluster_id);
    if (error == 0 && reclaimer == NULL) {
        error = ERR_UNSUPPORTED;
    }
    if (error == 0) {
        uint64_t ticket = message.ticket != 0 ? message.ticket : reclaimer_request(reclaimer);
        error = reclaimer_result(reclaimer, ticket, &response);
    }
    if (error != 0) {
        msg_response_header_set(&response.header, error, explain(error));
    }
    struct buf bytes = {0};
    msg_compact_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
}

int service__add_compact(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_ADMIN_COMPACT, handle_compact, service);
}
