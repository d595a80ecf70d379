/* The messages of the Controller service: see messages.h.
 *
 * Thread: any; no state. */
#include "proto/messages/messages_parts.h"

#include "base/assert.h"
#include "proto/ranges/range_info.h"
#include <stdlib.h>
#include <string.h>

/* ---- changes ---- */

static bool join_put_group(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                           uint32_t index)
{
    const struct msg_join_request *message = context;
    return msg__put_group(stream, field, &message->groups[index]);
}

void msg_join_request_encode(const struct msg_join_request *message, struct buf *out)
{
    ASSERT_CMP(message->group_count, <=, GROUPS_MAX);
    shardkv_v1_JoinRequest pb = shardkv_v1_JoinRequest_init_zero;
    struct wire_parts groups;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_parts(&pb.groups, &groups, message->group_count, join_put_group, message);
    pb.ahead = message->ahead;
    wire_encode(shardkv_v1_JoinRequest_fields, &pb, out);
}

struct groups_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct config_group */
};

static int join_take_group(void *context, struct bytes element)
{
    struct groups_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, GROUPS_MAX,
                                sizeof(struct config_group));
    if (error != 0) {
        return error;
    }
    struct config_group *groups = in->items;
    error = msg__group_decode(element, &groups[in->count]);
    if (error == 0) {
        in->count++;
    }
    return error;
}

int msg_join_request_decode(struct bytes bytes, struct msg_join_request *out)
{
    shardkv_v1_JoinRequest pb = shardkv_v1_JoinRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct groups_in groups_in = {0};
    struct wire_list groups;
    *out = (struct msg_join_request){0};
    wire_bind_list(&pb.groups, &groups, &decoder, join_take_group, &groups_in);
    int error = wire_decode(&decoder, shardkv_v1_JoinRequest_fields, &pb);
    if (error != 0) {
        free(groups_in.items);
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->group_count = groups_in.count;
    out->groups = groups_in.items;
    out->ahead = pb.ahead;
    return 0;
}

void msg_join_request_deinit(struct msg_join_request *message)
{
    free(message->groups);
    message->groups = NULL;
    message->group_count = 0;
}

void msg_leave_request_encode(const struct msg_leave_request *message, struct buf *out)
{
    ASSERT_CMP(message->group_count, <=, GROUPS_MAX);
    shardkv_v1_LeaveRequest pb = shardkv_v1_LeaveRequest_init_zero;
    struct wire_numbers_out group_ids;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_numbers(&pb.group_ids, &group_ids, message->group_count, message->group_ids);
    pb.force = message->force;
    pb.ahead = message->ahead;
    wire_encode(shardkv_v1_LeaveRequest_fields, &pb, out);
}

int msg_leave_request_decode(struct bytes bytes, struct msg_leave_request *out)
{
    shardkv_v1_LeaveRequest pb = shardkv_v1_LeaveRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_numbers group_ids;
    wire_bind_numbers(&pb.group_ids, &group_ids, &decoder, GROUPS_MAX);
    int error = wire_decode(&decoder, shardkv_v1_LeaveRequest_fields, &pb);
    if (error == 0) {
        *out = (struct msg_leave_request){
            .force = pb.force, .ahead = pb.ahead, .group_count = group_ids.count};
        msg__load_request_header(&pb.header, &out->header);
        if (group_ids.count > 0) {
            memcpy(out->group_ids, group_ids.items, group_ids.count * sizeof(*group_ids.items));
        }
    }
    free(group_ids.items);
    return error;
}

void msg_move_request_encode(const struct msg_move_request *message, struct buf *out)
{
    shardkv_v1_MoveRequest pb = shardkv_v1_MoveRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.shard = message->shard;
    pb.group_id = message->group_id;
    pb.ahead = message->ahead;
    pb.balances = message->balances;
    wire_encode(shardkv_v1_MoveRequest_fields, &pb, out);
}

int msg_move_request_decode(struct bytes bytes, struct msg_move_request *out)
{
    shardkv_v1_MoveRequest pb = shardkv_v1_MoveRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_MoveRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->shard = pb.shard;
    out->group_id = pb.group_id;
    out->ahead = pb.ahead;
    out->balances = pb.balances;
    return 0;
}

static_assert(MSG_JOB_HAND_OVER == (int)shardkv_v1_ChangeJobsRequest_Action_HAND_OVER &&
                  MSG_JOB_LIMIT == (int)shardkv_v1_ChangeJobsRequest_Action_LIMIT,
              "the numbers are those of the .proto");

void msg_change_jobs_request_encode(const struct msg_change_jobs_request *message, struct buf *out)
{
    shardkv_v1_ChangeJobsRequest pb = shardkv_v1_ChangeJobsRequest_init_zero;
    struct wire_numbers_out jobs;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.action = (shardkv_v1_ChangeJobsRequest_Action)message->action;
    wire_put_numbers(&pb.jobs, &jobs, message->job_count, message->jobs);
    pb.copy_bytes_per_s = message->copy_bytes_per_s;
    pb.from_group = message->from_group;
    pb.to_group = message->to_group;
    pb.on = message->on;
    pb.shard = message->shard;
    pb.config_number = message->config_number;
    pb.waited_ms = message->waited_ms;
    pb.group = message->group;
    pb.newest_number = message->newest_number;
    wire_encode(shardkv_v1_ChangeJobsRequest_fields, &pb, out);
}

int msg_change_jobs_request_decode(struct bytes bytes, struct msg_change_jobs_request *out)
{
    shardkv_v1_ChangeJobsRequest pb = shardkv_v1_ChangeJobsRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_numbers jobs;
    *out = (struct msg_change_jobs_request){0};
    wire_bind_numbers(&pb.jobs, &jobs, &decoder, SHARD_COUNT_MAX);
    int error = wire_decode(&decoder, shardkv_v1_ChangeJobsRequest_fields, &pb);
    unsigned action = (unsigned)pb.action; /* what came need not be one of the enum's */
    if (error == 0 && (action < MSG_JOB_HAND_OVER || action > MSG_JOB_BALANCE)) {
        error = ERR_PROTOCOL;
    }
    if (error != 0) {
        free(jobs.items);
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->action = (enum msg_job_action)action;
    out->job_count = jobs.count;
    out->jobs = jobs.items;
    out->copy_bytes_per_s = pb.copy_bytes_per_s;
    out->from_group = pb.from_group;
    out->to_group = pb.to_group;
    out->on = pb.on;
    out->shard = pb.shard;
    out->config_number = pb.config_number;
    out->waited_ms = pb.waited_ms;
    out->group = pb.group;
    out->newest_number = pb.newest_number;
    return 0;
}

void msg_change_jobs_request_deinit(struct msg_change_jobs_request *message)
{
    free(message->jobs);
    message->jobs = NULL;
    message->job_count = 0;
}

static_assert(MSG_CHANGE_JOIN == (int)shardkv_v1_PlanRequest_Change_JOIN &&
                  MSG_CHANGE_MOVE == (int)shardkv_v1_PlanRequest_Change_MOVE,
              "the numbers are those of the .proto");

void msg_plan_request_encode(const struct msg_plan_request *message, struct buf *out)
{
    shardkv_v1_PlanRequest pb = shardkv_v1_PlanRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.change = (shardkv_v1_PlanRequest_Change)message->change;
    wire_put_bytes(&pb.request, &message->request);
    wire_encode(shardkv_v1_PlanRequest_fields, &pb, out);
}

int msg_plan_request_decode(struct bytes bytes, struct msg_plan_request *out)
{
    shardkv_v1_PlanRequest pb = shardkv_v1_PlanRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes request;
    wire_bind_bytes(&pb.request, &request, &decoder, MESSAGE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_PlanRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    /* As a number: what came need not be one of the enum's. */
    unsigned change = (unsigned)pb.change;
    if (change < MSG_CHANGE_JOIN || change > MSG_CHANGE_MOVE) {
        return ERR_PROTOCOL;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->change = (enum msg_change)change;
    out->request = request.view;
    return 0;
}

void msg_update_members_request_encode(const struct msg_update_members_request *message,
                                       struct buf *out)
{
    shardkv_v1_UpdateMembersRequest pb = shardkv_v1_UpdateMembersRequest_init_zero;
    struct wire_parts replicas;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.has_group = true;
    msg__fill_group(&pb.group, &replicas, &message->group);
    pb.former_foundation = message->former_foundation;
    wire_encode(shardkv_v1_UpdateMembersRequest_fields, &pb, out);
}

int msg_update_members_request_decode(struct bytes bytes, struct msg_update_members_request *out)
{
    shardkv_v1_UpdateMembersRequest pb = shardkv_v1_UpdateMembersRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_list replicas;
    msg__bind_group(&pb.group, &replicas, &decoder, &out->group);
    int error = wire_decode(&decoder, shardkv_v1_UpdateMembersRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    msg__load_group(&pb.group, &out->group);
    out->former_foundation = pb.former_foundation;
    return 0;
}

/* ---- restore ---- */

static bool restore_put_config(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                               uint32_t index)
{
    const struct msg_restore_request *message = context;
    return wire_put_element(stream, field, message->configs[index]);
}

void msg_restore_request_encode(const struct msg_restore_request *message, struct buf *out)
{
    ASSERT_CMP(message->config_count, <=, RESTORED_CONFIGS_MAX);
    shardkv_v1_RestoreRequest pb = shardkv_v1_RestoreRequest_init_zero;
    struct wire_parts configs;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_parts(&pb.configs, &configs, message->config_count, restore_put_config, message);
    pb.replaces = message->replaces;
    pb.keeps_ranges = message->keeps_ranges;
    wire_encode(shardkv_v1_RestoreRequest_fields, &pb, out);
}

struct configs_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct bytes */
};

static int restore_take_config(void *context, struct bytes element)
{
    struct configs_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, RESTORED_CONFIGS_MAX,
                                sizeof(struct bytes));
    if (error != 0) {
        return error;
    }
    ((struct bytes *)in->items)[in->count++] = element;
    return 0;
}

int msg_restore_request_decode(struct bytes bytes, struct msg_restore_request *out)
{
    shardkv_v1_RestoreRequest pb = shardkv_v1_RestoreRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct configs_in configs_in = {0};
    struct wire_list configs;
    *out = (struct msg_restore_request){0};
    wire_bind_list(&pb.configs, &configs, &decoder, restore_take_config, &configs_in);
    int error = wire_decode(&decoder, shardkv_v1_RestoreRequest_fields, &pb);
    out->config_count = configs_in.count;
    out->configs = configs_in.items;
    if (error != 0) {
        msg_restore_request_deinit(out);
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->replaces = pb.replaces;
    out->keeps_ranges = pb.keeps_ranges;
    return 0;
}

void msg_restore_request_deinit(struct msg_restore_request *message)
{
    free(message->configs);
    message->configs = NULL;
    message->config_count = 0;
}

void msg_change_response_encode(const struct msg_change_response *message, struct buf *out)
{
    shardkv_v1_ChangeResponse pb = shardkv_v1_ChangeResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.config_number = message->config_number;
    wire_encode(shardkv_v1_ChangeResponse_fields, &pb, out);
}

int msg_change_response_decode(struct bytes bytes, struct msg_change_response *out)
{
    shardkv_v1_ChangeResponse pb = shardkv_v1_ChangeResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    int error = wire_decode(&decoder, shardkv_v1_ChangeResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    out->config_number = pb.config_number;
    return 0;
}

/* ---- a config inside a response ---- */

/* The config's own encoding, made once: nanopb asks for it twice, for its size and for its bytes. */
static void put_config(pb_callback_t *field, struct buf *encoded, struct bytes *view,
                       const struct config *config)
{
    buf_init(encoded);
    *view = BYTES_EMPTY;
    if (config != NULL) {
        config_encode(config, encoded);
        *view = buf_view(encoded);
    }
    wire_put_bytes(field, view);
}

/* No bytes are no config: a config always says its shard count. */
static int load_config(const struct wire_bytes *field, const struct config **out)
{
    if (field->view.size == 0) {
        return 0;
    }
    struct config *config;
    int error = config_decode(field->view, &config);
    if (error == 0) {
        *out = config;
    }
    return error;
}

void msg_query_request_encode(const struct msg_query_request *message, struct buf *out)
{
    shardkv_v1_QueryRequest pb = shardkv_v1_QueryRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.number = message->number;
    pb.latest = message->latest;
    pb.with_moved = message->with_moved;
    pb.known_number = message->known.number;
    pb.known_instance_id = message->known.instance_id;
    pb.may_skip = message->may_skip;
    pb.group_id = message->group_id;
    pb.group_instance_id = message->group_instance_id;
    pb.applied = message->applied;
    wire_encode(shardkv_v1_QueryRequest_fields, &pb, out);
}

int msg_query_request_decode(struct bytes bytes, struct msg_query_request *out)
{
    shardkv_v1_QueryRequest pb = shardkv_v1_QueryRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_QueryRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->number = pb.number;
    out->latest = pb.latest;
    out->with_moved = pb.with_moved;
    out->known = (struct msg_known_config){pb.known_number, pb.known_instance_id};
    out->may_skip = pb.may_skip;
    out->group_id = pb.group_id;
    out->group_instance_id = pb.group_instance_id;
    out->applied = pb.applied;
    return 0;
}

static bool put_moved(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                      uint32_t index)
{
    const struct msg_query_response *message = context;
    const struct msg_moved *moved = &message->moved[index];
    shardkv_v1_Moved pb = shardkv_v1_Moved_init_zero;
    pb.shard = moved->shard;
    pb.config_number = moved->config_number;
    pb.waited_ms = moved->waited_ms;
    pb.taken_back = moved->taken_back;
    return wire_put_message(stream, field, shardkv_v1_Moved_fields, &pb);
}

static int take_moved(void *context, struct bytes element)
{
    struct msg_query_response *message = context;
    shardkv_v1_Moved pb = shardkv_v1_Moved_init_zero;
    struct wire_decoder decoder = {.input = element};
    int error = wire_decode(&decoder, shardkv_v1_Moved_fields, &pb);
    if (error != 0 || message->moved_count == MSG_MOVED_MAX) {
        return error != 0 ? error : ERR_TOO_LARGE;
    }
    if (message->moved == NULL) {
        message->moved = mem_calloc(MSG_MOVED_MAX, sizeof(*message->moved));
    }
    message->moved[message->moved_count++] = (struct msg_moved){.shard = pb.shard,
                                                                .config_number = pb.config_number,
                                                                .waited_ms = pb.waited_ms,
                                                                .taken_back = pb.taken_back};
    return 0;
}

void msg_query_response_encode(const struct msg_query_response *message, struct buf *out)
{
    shardkv_v1_QueryResponse pb = shardkv_v1_QueryResponse_init_zero;
    struct msg__response_out header;
    struct buf config;
    struct bytes config_view;
    struct wire_parts moved;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    put_config(&pb.config, &config, &config_view, message->config);
    wire_put_bytes(&pb.update, &message->update);
    pb.roles_version = message->roles_version;
    pb.balances = message->balances;
    pb.has_nodes = message->has_nodes;
    wire_put_parts(&pb.moved, &moved, message->moved_count, put_moved, message);
    struct buf ranges = {0};
    if (message->ranges != NULL) {
        range_info_encode(message->ranges, &ranges);
    }
    const struct bytes ranges_view = buf_view(&ranges);
    wire_put_bytes(&pb.range_info, &ranges_view);
    wire_encode(shardkv_v1_QueryResponse_fields, &pb, out);
    buf_deinit(&ranges);
    buf_deinit(&config);
}

int msg_query_response_decode(struct bytes bytes, struct msg_query_response *out)
{
    shardkv_v1_QueryResponse pb = shardkv_v1_QueryResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes config;
    struct wire_list moved;
    out->config = NULL;
    out->moved = NULL;
    out->moved_count = 0;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.config, &config, &decoder, MESSAGE_BYTES_MAX);
    struct wire_bytes update;
    wire_bind_bytes(&pb.update, &update, &decoder, MESSAGE_BYTES_MAX);
    wire_bind_list(&pb.moved, &moved, &decoder, take_moved, out);
    struct wire_bytes ranges;
    out->ranges = NULL;
    wire_bind_bytes(&pb.range_info, &ranges, &decoder, MESSAGE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_QueryResponse_fields, &pb);
    if (error == 0 && ranges.view.size > 0) {
        out->ranges = mem_alloc(sizeof(*out->ranges));
        error = range_info_decode(ranges.view, out->ranges);
    }
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->update = update.view;
        out->roles_version = pb.roles_version;
        out->balances = pb.balances;
        out->has_nodes = pb.has_nodes;
        error = load_config(&config, &out->config);
    }
    if (error != 0) {
        msg_query_response_deinit(out);
    }
    return error;
}

void msg_query_response_deinit(struct msg_query_response *message)
{
    config_free((struct config *)message->config);
    free(message->moved);
    free(message->ranges);
    message->ranges = NULL;
    message->config = NULL;
    message->moved = NULL;
    message->moved_count = 0;
}

/* ---- watch ---- */

void msg_watch_request_encode(const struct msg_watch_request *message, struct buf *out)
{
    shardkv_v1_WatchRequest pb = shardkv_v1_WatchRequest_init_zero;
    pb.cluster_id = message->cluster_id;
    pb.instance_id = message->instance_id;
    pb.from_number = message->from_number;
    pb.latest_only = message->latest_only;
    pb.with_roles = message->with_roles;
    pb.with_quotas = message->with_quotas;
    pb.with_credentials = message->with_credentials;
    pb.with_rotations = message->with_rotations;
    pb.with_updates = message->with_updates;
    pb.known_number = message->known.number;
    pb.known_instance_id = message->known.instance_id;
    wire_encode(shardkv_v1_WatchRequest_fields, &pb, out);
}

int msg_watch_request_decode(struct bytes bytes, struct msg_watch_request *out)
{
    shardkv_v1_WatchRequest pb = shardkv_v1_WatchRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_WatchRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->cluster_id = pb.cluster_id;
    out->instance_id = pb.instance_id;
    out->from_number = pb.from_number;
    out->latest_only = pb.latest_only;
    out->with_roles = pb.with_roles;
    out->with_quotas = pb.with_quotas;
    out->with_credentials = pb.with_credentials;
    out->with_rotations = pb.with_rotations;
    out->with_updates = pb.with_updates;
    out->known = (struct msg_known_config){pb.known_number, pb.known_instance_id};
    return 0;
}

void msg_watch_response_encode(const struct msg_watch_response *message, struct buf *out)
{
    shardkv_v1_WatchResponse pb = shardkv_v1_WatchResponse_init_zero;
    struct msg__response_out header;
    struct buf config;
    struct bytes config_view;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    put_config(&pb.config, &config, &config_view, message->config);
    wire_put_bytes(&pb.update, &message->update);
    wire_put_bytes(&pb.roles, &message->roles);
    wire_encode(shardkv_v1_WatchResponse_fields, &pb, out);
    buf_deinit(&config);
}

int msg_watch_response_decode(struct bytes bytes, struct msg_watch_response *out)
{
    shardkv_v1_WatchResponse pb = shardkv_v1_WatchResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes config;
    struct wire_bytes roles;
    out->config = NULL;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.config, &config, &decoder, MESSAGE_BYTES_MAX);
    struct wire_bytes update;
    wire_bind_bytes(&pb.update, &update, &decoder, MESSAGE_BYTES_MAX);
    wire_bind_bytes(&pb.roles, &roles, &decoder, ROLES_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_WatchResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    out->update = update.view;
    out->roles = roles.view;
    return load_config(&config, &out->config);
}

void msg_watch_response_deinit(struct msg_watch_response *message)
{
    config_free((struct config *)message->config);
    message->config = NULL;
}
