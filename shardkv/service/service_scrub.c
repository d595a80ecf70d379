/* Admin.Scrub, which begins a comparison of the replicas; the scrubber (scrubber.c) carries it out. */
#include "shardkv/service/service_internal.h"

#include "proto/methods.h"
#include "shardkv/service/scrubber.h"

static void scrub_reply(struct rpc_call *call, int error, const char *text)
{
    struct buf bytes = {0};
    struct msg_admin_response response = {0};
    if (error != 0) {
        msg_response_header_set(&response.header, error, text);
    }
    msg_admin_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
}

static void scrub_marked(void *context, int error, struct raft_position position,
                         struct bytes result)
{
    (void)position;
    error = error != 0 ? error : kv_command_result(result);
    scrub_reply(context, error == ERR_EXISTS ? 0 : error, NULL); /* another one has just begun */
}

/* Puts the round's first mark into the log; the scrubber goes on from there. */
static int scrub_start(struct kv_service *service, struct rpc_call *call, const char **text)
{
    const struct kv_service_options *options = &service->options;
    if (!node_is_leader(options->node)) {
        return ERR_NOT_LEADER;
    }
    if (!scrub_is_possible(options->node)) {
        *text = "the group cannot compare its rows before its upgrade is finished: start all "
                "servers with this version, then `shardctl upgrade finish`";
        return ERR_UNSUPPORTED;
    }
    struct kv_command command;
    struct kv_table *table = kv_machine_table(options->machine);
    uint64_t unix_ms = options->clock == NULL ? 0 : clock_wall_ns(options->clock) / NS_PER_MS;
    int error = scrub_begin(table, unix_ms, &command);
    kv_table_unref(table);
    if (error != 0) {
        *text = error == ERR_NOT_FOUND ? "this group has no shards to compare" : NULL;
        return error;
    }
    struct buf payload = {0};
    kv_command_encode(&command, &payload);
    struct blob *blob = blob_take_buf(&payload);
    error = node_propose(options->node, blob_view(blob), blob, scrub_marked, call);
    blob_unref(blob);
    return error;
}

static void handle_scrub(void *context, struct rpc_call *call, struct bytes request,
                         struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_scrub_request message;
    const char *text = NULL;
    int error = msg_scrub_request_decode(request, &message);
    error = error != 0 ? error : service__check_cluster(service, message.cluster_id);
    error = error != 0 ? error : scrub_start(service, call, &text);
    if (error != 0) { /* else scrub_marked answers */
        scrub_reply(call, error == ERR_EXISTS ? 0 : error, text);
    }
}

int service__add_scrub(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_ADMIN_SCRUB, handle_scrub, service);
}
