/* The Cluster and Maintenance calls that ordinary clients make. */
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/server/members.h"
#include "gateway/etcd/server/options.h"
#include "gateway/etcd/transport/call.h"

enum { CODE_UNIMPLEMENTED = 12 };

static struct etcd_response_header header_of(const struct etcd_call *call)
{
    const struct etcd_keyspace *keyspace = etcd_call_keyspace(call);
    return etcd_keyspace_header(keyspace, etcd_keyspace_head(keyspace)->revision);
}

static void reply(struct etcd_call *call, const void *response)
{
    etcd_call_send(call, response);
    etcd_call_end(call, ETCD_OK);
}

/* Patroni asks before it authenticates. Such a client learns only of this gateway, which is first. */
static void list_members(struct etcd_call *call, bool is_linearizable)
{
    bool is_stranger = etcd_call_keyspace(call) == NULL;
    struct message_arena arena = {0};
    struct etcd_response_header header =
        is_stranger ? (struct etcd_response_header){.member_id = etcd_member_id()}
                    : header_of(call);
    struct etcd_member_list_response response = {.header = &header};
    enum etcd_error error = etcd_members_list(is_linearizable && !is_stranger, &arena, &response);
    if (error == ETCD_OK) {
        response.members_count = is_stranger ? 1 : response.members_count;
        etcd_call_send(call, &response);
    }
    etcd_call_end(call, error);
    message_arena_deinit(&arena);
}

static void list_known_members(void *call)
{
    list_members(call, false);
}

static void list_current_members(void *call)
{
    list_members(call, true);
}

static void handle_member_list(struct etcd_call *call, const void *message)
{
    const struct etcd_member_list_request *request = message;
    fiber_start_request(etcd_call_account(call),
                        request->linearizable ? list_current_members : list_known_members, call);
}

static enum etcd_alarm_type alarm_of(const struct etcd_keyspace *keyspace)
{
    if (etcd_keyspace_health(keyspace) == ETCD_CORRUPT) {
        return ETCD_ALARM_TYPE_CORRUPT;
    }
    return etcd_keyspace_is_full(keyspace) ? ETCD_ALARM_TYPE_NOSPACE : ETCD_ALARM_TYPE_NONE;
}

/* Every gateway accepts writes, so each one that reaches the cluster calls itself the leader. */
static void handle_status(struct etcd_call *call, const void *request)
{
    (void)request;
    const struct etcd_keyspace *keyspace = etcd_call_keyspace(call);
    struct etcd_response_header header = header_of(call);
    /* The size is never 0 in etcd. Tools divide by it, and JSON would omit the field. */
    int64_t size = (int64_t)max_of(etcd_index_stored_bytes(etcd_keyspace_index(keyspace)), 1);
    struct etcd_status_response response = {
        .header = &header,
        .version = bytes_of_string(ETCD_SERVER_VERSION),
        .db_size = size,
        .db_size_in_use = size,
        .leader = header.member_id,
        .raft_term = header.raft_term,
        .raft_index = etcd_keyspace_head(keyspace)->position,
        .raft_applied_index = etcd_keyspace_head(keyspace)->position,
    };
    enum etcd_error health = etcd_keyspace_health(keyspace);
    struct bytes problem;
    if (health != ETCD_OK || etcd_keyspace_is_full(keyspace)) {
        problem =
            bytes_of_string(etcd_status_of(health != ETCD_OK ? health : ETCD_NO_SPACE).message);
        response.leader = health != ETCD_OK ? 0 : response.leader;
        response.errors = &problem;
        response.errors_count = 1;
    }
    reply(call, &response);
}

struct alarm_call {
    struct etcd_call *call;
    const struct etcd_alarm_request *request;
};

/* A put that succeeds also clears NOSPACE. CORRUPT lasts until the keyspace has been repaired. */
static void run_alarm(void *context)
{
    struct etcd_call *call = ((struct alarm_call *)context)->call;
    const struct etcd_alarm_request *request = ((struct alarm_call *)context)->request;
    free(context);
    struct etcd_keyspace *keyspace = etcd_call_keyspace(call);
    (void)etcd_keyspace_await_sync(keyspace); /* it fails while the keyspace is corrupt */
    struct etcd_response_header header = header_of(call);
    struct etcd_alarm_member alarm = {.member_id = header.member_id, .alarm = alarm_of(keyspace)};
    bool is_listed = alarm.alarm != ETCD_ALARM_TYPE_NONE;
    enum etcd_error error = ETCD_OK;
    if (request->action == ETCD_ALARM_ACTION_DEACTIVATE) {
        is_listed &= request->alarm == alarm.alarm && request->member_id == alarm.member_id;
        error = !is_listed                               ? ETCD_OK
                : alarm.alarm == ETCD_ALARM_TYPE_CORRUPT ? ETCD_CORRUPT
                : !etcd_call_may_write(call)             ? ETCD_PERMISSION_DENIED
                                                         : etcd_keyspace_disarm(keyspace);
    }
    if (error == ETCD_OK) {
        etcd_call_send(call, &(struct etcd_alarm_response){
                                 .header = &header, .alarms = &alarm, .alarms_count = is_listed});
    }
    etcd_call_end(call, error);
}

static void handle_alarm(struct etcd_call *call, const void *message)
{
    const struct alarm_call alarm = {call, message};
    if (alarm.request->action != ETCD_ALARM_ACTION_GET &&
        alarm.request->action != ETCD_ALARM_ACTION_DEACTIVATE) {
        etcd_call_end_status(
            call, (struct etcd_status){
                      CODE_UNIMPLEMENTED,
                      "shardkv: alarms cannot be raised; limit a keyspace with a quota"});
        return;
    }
    fiber_start_request(etcd_call_account(call), run_alarm, mem_dup(&alarm, sizeof(alarm)));
}

static void defragment(void *call)
{
    enum etcd_error error = etcd_keyspace_await_sweep(etcd_call_keyspace(call));
    if (error == ETCD_OK) {
        struct etcd_response_header header = header_of(call);
        etcd_call_send(call, &(struct etcd_defragment_response){.header = &header});
    }
    etcd_call_end(call, error);
}

static void handle_defragment(struct etcd_call *call, const void *request)
{
    (void)request;
    fiber_start_request(etcd_call_account(call), defragment, call);
}

const struct etcd_method etcd_cluster_methods[] = {
    {.path = "/etcdserverpb.Cluster/MemberList",
     .json_path = "cluster/member/list",
     .request = &etcd_member_list_request_type,
     .response = &etcd_member_list_response_type,
     .handle = handle_member_list},
    {.path = "/etcdserverpb.Maintenance/Status",
     .json_path = "maintenance/status",
     .request = &etcd_status_request_type,
     .response = &etcd_status_response_type,
     .handle = handle_status},
    {.path = "/etcdserverpb.Maintenance/Alarm",
     .json_path = "maintenance/alarm",
     .request = &etcd_alarm_request_type,
     .response = &etcd_alarm_response_type,
     .handle = handle_alarm},
    {.path = "/etcdserverpb.Maintenance/Defragment",
     .json_path = "maintenance/defragment",
     .request = &etcd_defragment_request_type,
     .response = &etcd_defragment_response_type,
     .handle = handle_defragment},
    {0},
};
