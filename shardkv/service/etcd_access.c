/* Kv.CheckEtcdAccess. Groups answer it, so that gateways do not depend on the controllers. Only the
 * leader does, because an isolated replica would keep outdated access rules. Any thread. */
#include "shardkv/service/service_internal.h"

#include "proto/methods.h"
#include "server/auth/etcd/etcd_access.h"

#include <stdlib.h>

static int check_replica(const struct kv_service *service)
{
    struct node_status *status = mem_alloc(sizeof(*status));
    node_status(service->options.node, status);
    bool is_leader = status->role == NODE_LEADER;
    free(status);
    if (!is_leader) {
        return ERR_NOT_LEADER;
    }
    return service->options.auth == NULL ? ERR_UNSUPPORTED : 0;
}

static void handle_etcd_access(void *context, struct rpc_call *call, struct bytes bytes,
                               struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_etcd_access_request request;
    struct buf verdicts = {0};
    struct buf reply = {0};
    int error = msg_etcd_access_request_decode(bytes, &request);
    error = error != 0 ? error : service__check_cluster(service, request.header.cluster_id);
    error = error != 0 ? error : check_replica(service);
    if (error == 0) {
        error = auth_check_etcd_access(service->options.auth, rpc_call_caller(call), &request,
                                       &verdicts);
    }
    struct msg_etcd_access_response response = {.verdicts =
                                                    error == 0 ? buf_view(&verdicts) : BYTES_EMPTY};
    service__fill_header(service, 0, error, NULL, &response.header);
    msg_etcd_access_response_encode(&response, &reply);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &reply);
    buf_deinit(&reply);
    buf_deinit(&verdicts);
}

int service__add_etcd_access(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_KV_ETCD_ACCESS, handle_etcd_access, service);
}
