/* Admin.Reclaim. The destination of a released shard may have served it, so the source never takes
 * it back by itself. If that destination is lost, the source's copy is as outdated as one of a
 * recovered group, and gets the same check and version floor (kv_recovery.c). */
#include "shardkv/service/service_internal.h"

#include "proto/methods.h"

static bool waits_for(struct kv_machine *machine, uint64_t group)
{
    struct kv_table *table = kv_machine_table(machine);
    bool waits = false;
    for (uint32_t i = 0; i < table->shard_count && !waits; i++) {
        const struct shard_record *record = &table->shards[i];
        waits =
            shard_record_is_released(record) && record->peer_group == group && !record->is_suspect;
    }
    kv_table_unref(table);
    return waits;
}

static void applied(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)position;
    service__admin_reply(context, error != 0 ? error : kv_command_result(result), NULL);
}

static int begin_check(struct kv_service *service, struct rpc_call *call)
{
    const struct clock *clock = service->options.clock;
    const struct kv_command command = {.kind = KV_COMMAND_RECOVERY_BEGIN,
                                       .number =
                                           clock != NULL ? clock_wall_ns(clock) / NS_PER_US : 0};
    return service__propose(service, &command, applied, call);
}

static void handle_reclaim(void *context, struct rpc_call *call, struct bytes request,
                           struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_reclaim_request message;
    int error = msg_reclaim_request_decode(request, &message);
    error = error != 0 ? error : service__check_cluster(service, message.cluster_id);
    error = error != 0 || node_is_leader(service->options.node) ? error : ERR_NOT_LEADER;
    bool is_needed = error == 0 && waits_for(service->options.machine, message.lost_group);
    error = is_needed ? begin_check(service, call) : error;
    if (!is_needed || error != 0) {
        service__admin_reply(call, error, NULL);
    }
}

int service__add_reclaim(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_ADMIN_RECLAIM, handle_reclaim, service);
}
