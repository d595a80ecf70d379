/* The messages of the Admin service: see messages.h.
 *
 * Thread: any; no state. */
#include "proto/messages/messages_parts.h"

#include "base/assert.h"
#include <stdlib.h>
#include <string.h>

/* ---- status: request ---- */

void msg_status_request_encode(const struct msg_status_request *message, struct buf *out)
{
    shardkv_v1_StatusRequest pb = shardkv_v1_StatusRequest_init_zero;
    pb.cluster_id = message->cluster_id;
    pb.with_hash = message->with_hash;
    pb.with_map = message->with_map;
    pb.without_sizes = message->without_sizes;
    pb.with_operations = message->with_operations;
    pb.with_ranges = message->with_ranges;
    pb.with_range_stats = message->with_range_stats;
    pb.split_bytes = message->split_bytes;
    wire_encode(shardkv_v1_StatusRequest_fields, &pb, out);
}

int msg_status_request_decode(struct bytes bytes, struct msg_status_request *out)
{
    shardkv_v1_StatusRequest pb = shardkv_v1_StatusRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_StatusRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->cluster_id = pb.cluster_id;
    out->with_hash = pb.with_hash;
    out->with_map = pb.with_map;
    out->without_sizes = pb.without_sizes;
    out->with_operations = pb.with_operations;
    out->with_ranges = pb.with_ranges;
    out->with_range_stats = pb.with_range_stats;
    out->split_bytes = pb.split_bytes;
    return 0;
}

/* ---- status: response, out ---- */

static bool status_put_member(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                              uint32_t index)
{
    const struct msg_status_response *message = context;
    const struct msg_member *member = &message->members[index];
    shardkv_v1_Member pb = shardkv_v1_Member_init_zero;
    struct bytes address = wire_text_view(member->address, sizeof(member->address));
    pb.id = member->id;
    wire_put_bytes(&pb.address, &address);
    pb.learner = member->learner;
    pb.match = member->match;
    pb.active = member->active;
    return wire_put_message(stream, field, shardkv_v1_Member_fields, &pb);
}

static bool status_put_shard(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                             uint32_t index)
{
    const struct msg_status_response *message = context;
    const struct msg_shard_status *shard = &message->shards[index];
    shardkv_v1_ShardStatus pb = shardkv_v1_ShardStatus_init_zero;
    pb.shard = shard->shard;
    pb.state = (uint32_t)shard->state;
    pb.config_number = shard->config_number;
    pb.keys = shard->keys;
    pb.bytes = shard->bytes;
    pb.moved_bytes = shard->moved_bytes;
    pb.peer_group = shard->peer_group;
    pb.operations = shard->operations;
    pb.waiting_ms = shard->waiting_ms;
    pb.delays = shard->delays;
    pb.fence = shard->fence;
    pb.version = shard->version;
    pb.ttl_clock_ms = shard->ttl_clock_ms;
    pb.transferable = shard->transferable;
    return wire_put_message(stream, field, shardkv_v1_ShardStatus_fields, &pb);
}

static bool status_put_difference(pb_ostream_t *stream, const pb_field_t *field,
                                  const void *context, uint32_t index)
{
    const struct msg_scrub_status *scrub = context;
    const struct msg_scrub_difference *difference = &scrub->differences[index];
    shardkv_v1_ScrubDifference pb = shardkv_v1_ScrubDifference_init_zero;
    pb.shard = difference->shard;
    pb.replica_id = difference->replica_id;
    return wire_put_message(stream, field, shardkv_v1_ScrubDifference_fields, &pb);
}

static void status_put_scrub(shardkv_v1_StatusResponse *pb, struct wire_parts *differences,
                             const struct msg_scrub_status *scrub)
{
    ASSERT_CMP(scrub->difference_count, <=, SCRUB_DIFFERENCES_MAX);
    pb->has_scrub =
        scrub->finished_unix_ms != 0 || scrub->shards_total != 0 || scrub->difference_count != 0;
    pb->has_scrub = pb->has_scrub || scrub->mismatch_count != 0 || scrub->unsampled_count != 0;
    pb->scrub.mismatch_count = scrub->mismatch_count;
    pb->scrub.first_mismatch_shard = scrub->first_mismatch_shard;
    pb->scrub.unsampled_count = scrub->unsampled_count;
    pb->scrub.finished_unix_ms = scrub->finished_unix_ms;
    pb->scrub.shards_done = scrub->shards_done;
    pb->scrub.shards_total = scrub->shards_total;
    wire_put_parts(&pb->scrub.differences, differences, scrub->difference_count,
                   status_put_difference, scrub);
}

static void put_times(bool *has, shardkv_v1_OperationTimes *pb, struct wire_numbers_out *counts,
                      const struct msg_operation_times *times)
{
    *has = true;
    pb->total_ns = times->total_ns;
    wire_put_numbers(&pb->counts, counts, OPERATION_TIMES_COUNT, times->counts);
}

static void status_put_operations(shardkv_v1_StatusResponse *pb, struct wire_numbers_out counts[2],
                                  const struct msg_operation_counts *operations)
{
    pb->has_operations = operations->clock_ns != 0;
    pb->operations.clock_ns = operations->clock_ns;
    pb->operations.failed = operations->failed;
    put_times(&pb->operations.has_reads, &pb->operations.reads, &counts[0], &operations->reads);
    put_times(&pb->operations.has_writes, &pb->operations.writes, &counts[1], &operations->writes);
}

static bool status_put_hot_key(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                               uint32_t index)
{
    const struct msg_status_response *message = context;
    const struct msg_hot_key *hot = &message->hot_keys[index];
    shardkv_v1_HotKey pb = shardkv_v1_HotKey_init_zero;
    struct bytes key = bytes_of(hot->key, hot->key_size);
    wire_put_bytes(&pb.key, &key);
    pb.per_mille = hot->per_mille;
    return wire_put_message(stream, field, shardkv_v1_HotKey_fields, &pb);
}

static bool status_put_slow_call(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                                 uint32_t index)
{
    const struct msg_status_response *message = context;
    const struct msg_slow_call *call = &message->slow_calls[index];
    shardkv_v1_SlowCall pb = shardkv_v1_SlowCall_init_zero;
    struct bytes operation = wire_text_view(call->operation, sizeof(call->operation));
    struct bytes key = bytes_of(call->key, call->key_size);
    wire_put_bytes(&pb.operation, &operation);
    wire_put_bytes(&pb.key, &key);
    pb.ago_ms = call->ago_ms;
    pb.took_ms = call->took_ms;
    pb.operations = call->operation_count;
    pb.shard = call->shard;
    pb.has_parts = call->has_parts;
    pb.parts.gathered_ms = call->parts.gathered_ms;
    pb.parts.own_disk_ms = call->parts.own_disk_ms;
    pb.parts.majority_ms = call->parts.majority_ms;
    pb.parts.apply_ms = call->parts.apply_ms;
    return wire_put_message(stream, field, shardkv_v1_SlowCall_fields, &pb);
}

static void status_put_numbers(shardkv_v1_StatusResponse *pb,
                               const struct msg_status_response *message)
{
    pb->cluster_id = message->cluster_id;
    pb->group_id = message->group_id;
    pb->replica_id = message->replica_id;
    pb->term = message->term;
    pb->leader_id = message->leader_id;
    pb->commit = message->commit;
    pb->applied = message->applied;
    pb->log_first = message->log_first;
    pb->log_last = message->log_last;
    pb->log_bytes = message->log_bytes;
    pb->config_number = message->config_number;
    pb->state_hash = message->state_hash;
    pb->state_hash_applied = message->state_hash_applied;
    pb->former_controllers = message->former_controllers;
    pb->foundation = message->foundation;
    pb->cluster_shards = message->cluster_shards;
    pb->roles_version = message->roles_version;
    pb->unix_time_ns = message->unix_time_ns;
    pb->disk_free_bytes = message->disk_free_bytes;
    pb->disk_total_bytes = message->disk_total_bytes;
    pb->level = message->level;
    pb->reads_level = message->reads_level;
    pb->exposed_plaintext = message->exposed_plaintext;
    pb->exposed_without_auth = message->exposed_without_auth;
    pb->loopback_name = message->loopback_name;
    pb->members_committed = message->members_committed;
    pb->duplicate_id = message->duplicate_id;
    pb->keeps_level = message->keeps_level;
}

void msg_status_response_encode(const struct msg_status_response *message, struct buf *out)
{
    ASSERT_CMP(message->member_count, <=, GROUP_REPLICAS_MAX);
    ASSERT_CMP(message->shard_count, <=, SHARD_COUNT_MAX);
    ASSERT_CMP(message->hot_key_count, <=, HOT_KEYS_MAX);
    ASSERT_CMP(message->slow_call_count, <=, SLOW_CALLS_MAX);
    struct wire_parts hot_keys;
    struct wire_parts slow_calls;
    shardkv_v1_StatusResponse pb = shardkv_v1_StatusResponse_init_zero;
    struct msg__response_out header;
    struct msg__text_out version;
    struct msg__text_out role;
    struct bytes leader_address =
        wire_text_view(message->leader_address, sizeof(message->leader_address));
    struct msg__text_out attention;
    struct msg__text_out peers;
    struct msg__text_out duplicate_host;
    struct wire_parts members;
    struct wire_parts shards;
    struct wire_parts differences;
    struct wire_numbers_out counts[2];
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    status_put_numbers(&pb, message);
    msg__put_text(&pb.version, &version, message->version, sizeof(message->version));
    msg__put_text(&pb.role, &role, message->role, sizeof(message->role));
    msg__put_text(&pb.attention, &attention, message->attention, sizeof(message->attention));
    msg__put_text(&pb.peers, &peers, message->peers, sizeof(message->peers));
    msg__put_text(&pb.duplicate_host, &duplicate_host, message->duplicate_host,
                  sizeof(message->duplicate_host));
    wire_put_bytes(&pb.leader_address, &leader_address);
    struct bytes range_stats = buf_view(&message->range_stats);
    wire_put_bytes(&pb.range_stats, &range_stats);
    status_put_scrub(&pb, &differences, &message->scrub);
    status_put_operations(&pb, counts, &message->operations);
    wire_put_parts(&pb.members, &members, message->member_count, status_put_member, message);
    wire_put_parts(&pb.shards, &shards, message->shard_count, status_put_shard, message);
    wire_put_parts(&pb.hot_keys, &hot_keys, message->hot_key_count, status_put_hot_key, message);
    wire_put_parts(&pb.slow_calls, &slow_calls, message->slow_call_count, status_put_slow_call,
                   message);
    struct buf map = {0};
    if (message->map != NULL) {
        shard_map_encode(message->map, 0, &map);
    }
    const struct bytes map_bytes = buf_view(&map);
    wire_put_bytes(&pb.shard_map, &map_bytes);
    const struct bytes other_bounds = buf_view(&message->other_bounds);
    wire_put_bytes(&pb.other_bounds, &other_bounds);
    wire_encode(shardkv_v1_StatusResponse_fields, &pb, out);
    buf_deinit(&map);
}

/* ---- status: response, in ---- */

static int member_decode(struct bytes bytes, struct msg_member *out)
{
    shardkv_v1_Member pb = shardkv_v1_Member_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_text address;
    wire_bind_text(&pb.address, &address, &decoder, WIRE_ADDRESS, out->address,
                   sizeof(out->address));
    int error = wire_decode(&decoder, shardkv_v1_Member_fields, &pb);
    out->id = pb.id;
    out->learner = pb.learner;
    out->match = pb.match;
    out->active = pb.active;
    return error;
}

static int status_take_member(void *context, struct bytes element)
{
    struct msg_status_response *message = context;
    if (message->member_count == GROUP_REPLICAS_MAX) {
        return ERR_TOO_LARGE;
    }
    int error = member_decode(element, &message->members[message->member_count]);
    if (error == 0) {
        message->member_count++;
    }
    return error;
}

static int shard_status_decode(struct bytes bytes, struct msg_shard_status *out)
{
    shardkv_v1_ShardStatus pb = shardkv_v1_ShardStatus_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_ShardStatus_fields, &pb);
    if (error != 0) {
        return error;
    }
    if (pb.shard >= SHARD_COUNT_MAX || pb.state > SHARD_DROPPING) {
        return ERR_PROTOCOL;
    }
    out->shard = pb.shard;
    out->state = (enum shard_state)pb.state;
    out->config_number = pb.config_number;
    out->keys = pb.keys;
    out->bytes = pb.bytes;
    out->moved_bytes = pb.moved_bytes;
    out->peer_group = pb.peer_group;
    out->operations = pb.operations;
    out->waiting_ms = pb.waiting_ms;
    out->delays = pb.delays;
    out->fence = pb.fence;
    out->version = pb.version;
    out->ttl_clock_ms = pb.ttl_clock_ms;
    out->transferable = pb.transferable;
    return 0;
}

struct shards_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct msg_shard_status */
};

static int status_take_shard(void *context, struct bytes element)
{
    struct shards_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, SHARD_COUNT_MAX,
                                sizeof(struct msg_shard_status));
    if (error != 0) {
        return error;
    }
    struct msg_shard_status *shards = in->items;
    error = shard_status_decode(element, &shards[in->count]);
    if (error == 0) {
        in->count++;
    }
    return error;
}

static int status_take_difference(void *context, struct bytes element)
{
    struct msg_scrub_status *scrub = context;
    if (scrub->difference_count == SCRUB_DIFFERENCES_MAX) {
        return ERR_TOO_LARGE;
    }
    shardkv_v1_ScrubDifference pb = shardkv_v1_ScrubDifference_init_zero;
    struct wire_decoder decoder = {.input = element};
    int error = wire_decode(&decoder, shardkv_v1_ScrubDifference_fields, &pb);
    if (error != 0) {
        return error;
    }
    if (pb.shard >= SHARD_COUNT_MAX) {
        return ERR_PROTOCOL;
    }
    scrub->differences[scrub->difference_count++] =
        (struct msg_scrub_difference){.shard = pb.shard, .replica_id = pb.replica_id};
    return 0;
}

static int status_take_hot_key(void *context, struct bytes element)
{
    struct msg_status_response *message = context;
    if (message->hot_key_count == HOT_KEYS_MAX) {
        return ERR_TOO_LARGE;
    }
    shardkv_v1_HotKey pb = shardkv_v1_HotKey_init_zero;
    struct wire_decoder decoder = {.input = element};
    struct wire_bytes key;
    wire_bind_bytes(&pb.key, &key, &decoder, HOT_KEY_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_HotKey_fields, &pb);
    if (error == 0) {
        struct msg_hot_key *hot = &message->hot_keys[message->hot_key_count++];
        hot->per_mille = pb.per_mille;
        hot->key_size = (uint16_t)key.view.size;
        if (key.view.size > 0) {
            memcpy(hot->key, key.view.data, key.view.size);
        }
    }
    return error;
}

static int status_take_slow_call(void *context, struct bytes element)
{
    struct msg_status_response *message = context;
    if (message->slow_call_count == SLOW_CALLS_MAX) {
        return ERR_TOO_LARGE;
    }
    struct msg_slow_call *call = &message->slow_calls[message->slow_call_count];
    shardkv_v1_SlowCall pb = shardkv_v1_SlowCall_init_zero;
    struct wire_decoder decoder = {.input = element};
    struct wire_text operation;
    struct wire_bytes key;
    wire_bind_text(&pb.operation, &operation, &decoder, WIRE_TEXT, call->operation,
                   sizeof(call->operation));
    wire_bind_bytes(&pb.key, &key, &decoder, HOT_KEY_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_SlowCall_fields, &pb);
    if (error != 0) {
        return error;
    }
    message->slow_call_count++;
    call->ago_ms = pb.ago_ms;
    call->took_ms = pb.took_ms;
    call->operation_count = pb.operations;
    call->shard = pb.shard;
    if (key.view.size > 0) { /* else there are no bytes to point at */
        call->key_size = (uint16_t)key.view.size;
        if (key.view.size > 0) {
            memcpy(call->key, key.view.data, key.view.size);
        }
    }
    call->has_parts = pb.has_parts;
    call->parts = (struct msg_slow_parts){.gathered_ms = pb.parts.gathered_ms,
                                          .own_disk_ms = pb.parts.own_disk_ms,
                                          .majority_ms = pb.parts.majority_ms,
                                          .apply_ms = pb.parts.apply_ms};
    return 0;
}

static void load_times(const shardkv_v1_OperationTimes *pb, const struct wire_numbers *counts,
                       struct msg_operation_times *out)
{
    out->total_ns = pb->total_ns;
    for (uint32_t i = 0; i < counts->count; i++) {
        out->counts[i] = counts->items[i];
    }
}

static void status_load_operations(const shardkv_v1_OperationCounts *pb,
                                   const struct wire_numbers *reads,
                                   const struct wire_numbers *writes,
                                   struct msg_operation_counts *out)
{
    out->clock_ns = pb->clock_ns;
    out->failed = pb->failed;
    load_times(&pb->reads, reads, &out->reads);
    load_times(&pb->writes, writes, &out->writes);
}

static void status_load_numbers(const shardkv_v1_StatusResponse *pb,
                                struct msg_status_response *out)
{
    out->cluster_id = pb->cluster_id;
    out->group_id = pb->group_id;
    out->replica_id = pb->replica_id;
    out->term = pb->term;
    out->leader_id = pb->leader_id;
    out->commit = pb->commit;
    out->applied = pb->applied;
    out->log_first = pb->log_first;
    out->log_last = pb->log_last;
    out->log_bytes = pb->log_bytes;
    out->config_number = pb->config_number;
    out->state_hash = pb->state_hash;
    out->state_hash_applied = pb->state_hash_applied;
    out->former_controllers = pb->former_controllers;
    out->foundation = pb->foundation;
    out->cluster_shards = pb->cluster_shards;
    out->roles_version = pb->roles_version;
    out->unix_time_ns = pb->unix_time_ns;
    out->disk_free_bytes = pb->disk_free_bytes;
    out->disk_total_bytes = pb->disk_total_bytes;
    out->level = pb->level;
    out->reads_level = pb->reads_level;
    out->exposed_plaintext = pb->exposed_plaintext;
    out->exposed_without_auth = pb->exposed_without_auth;
    out->loopback_name = pb->loopback_name;
    out->members_committed = pb->members_committed;
    out->duplicate_id = pb->duplicate_id;
    out->keeps_level = pb->keeps_level;
    out->scrub.finished_unix_ms = pb->scrub.finished_unix_ms;
    out->scrub.shards_done = pb->scrub.shards_done;
    out->scrub.shards_total = pb->scrub.shards_total;
    out->scrub.mismatch_count = pb->scrub.mismatch_count;
    out->scrub.first_mismatch_shard = pb->scrub.first_mismatch_shard;
    out->scrub.unsampled_count = pb->scrub.unsampled_count;
}

int msg_status_response_decode(struct bytes bytes, struct msg_status_response *out)
{
    shardkv_v1_StatusResponse pb = shardkv_v1_StatusResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_text version;
    struct wire_text role;
    struct wire_text leader_address;
    struct wire_text attention;
    struct wire_text peers;
    struct wire_text duplicate_host;
    struct wire_list differences;
    struct wire_list members;
    struct shards_in shards_in = {0};
    struct wire_list shards;
    struct wire_list hot_keys;
    struct wire_list slow_calls;
    struct wire_numbers reads;
    struct wire_numbers writes;
    struct wire_bytes range_stats;
    *out = (struct msg_status_response){0};
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_text(&pb.version, &version, &decoder, WIRE_TEXT, out->version, sizeof(out->version));
    wire_bind_text(&pb.role, &role, &decoder, WIRE_TEXT, out->role, sizeof(out->role));
    wire_bind_text(&pb.leader_address, &leader_address, &decoder, WIRE_ADDRESS, out->leader_address,
                   sizeof(out->leader_address));
    wire_bind_text(&pb.attention, &attention, &decoder, WIRE_TEXT, out->attention,
                   sizeof(out->attention));
    wire_bind_text(&pb.peers, &peers, &decoder, WIRE_TEXT, out->peers, sizeof(out->peers));
    wire_bind_text(&pb.duplicate_host, &duplicate_host, &decoder, WIRE_TEXT, out->duplicate_host,
                   sizeof(out->duplicate_host));
    wire_bind_list(&pb.scrub.differences, &differences, &decoder, status_take_difference,
                   &out->scrub);
    wire_bind_bytes(&pb.range_stats, &range_stats, &decoder, MESSAGE_BYTES_MAX);
    wire_bind_list(&pb.members, &members, &decoder, status_take_member, out);
    wire_bind_list(&pb.shards, &shards, &decoder, status_take_shard, &shards_in);
    wire_bind_list(&pb.hot_keys, &hot_keys, &decoder, status_take_hot_key, out);
    wire_bind_list(&pb.slow_calls, &slow_calls, &decoder, status_take_slow_call, out);
    wire_bind_numbers(&pb.operations.reads.counts, &reads, &decoder, OPERATION_TIMES_COUNT);
    wire_bind_numbers(&pb.operations.writes.counts, &writes, &decoder, OPERATION_TIMES_COUNT);
    struct wire_bytes map;
    wire_bind_bytes(&pb.shard_map, &map, &decoder, MESSAGE_BYTES_MAX);
    struct wire_bytes other_bounds;
    wire_bind_bytes(&pb.other_bounds, &other_bounds, &decoder, MESSAGE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_StatusResponse_fields, &pb);
    if (error == 0 && map.view.size > 0 && shard_map_decode(NULL, map.view, &out->map) != 0) {
        error = ERR_PROTOCOL;
    }
    if (error == 0) {
        buf_append_bytes(&out->other_bounds, other_bounds.view);
        status_load_operations(&pb.operations, &reads, &writes, &out->operations);
    }
    free(reads.items);
    free(writes.items);
    if (error != 0) {
        free(shards_in.items);
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    status_load_numbers(&pb, out);
    out->shard_count = shards_in.count;
    out->shards = shards_in.items;
    buf_append_bytes(&out->range_stats, range_stats.view);
    return 0;
}

void msg_status_response_deinit(struct msg_status_response *message)
{
    buf_deinit(&message->range_stats);
    free(message->shards);
    message->shards = NULL;
    message->shard_count = 0;
    shard_map_unref(message->map);
    message->map = NULL;
    buf_deinit(&message->other_bounds);
}

/* ---- scrub, transfer, membership ---- */

void msg_scrub_request_encode(const struct msg_scrub_request *message, struct buf *out)
{
    shardkv_v1_ScrubRequest pb = shardkv_v1_ScrubRequest_init_zero;
    pb.cluster_id = message->cluster_id;
    pb.accept_loss = message->accept_loss;
    wire_encode(shardkv_v1_ScrubRequest_fields, &pb, out);
}

int msg_scrub_request_decode(struct bytes bytes, struct msg_scrub_request *out)
{
    shardkv_v1_ScrubRequest pb = shardkv_v1_ScrubRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_ScrubRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->accept_loss = pb.accept_loss;
    out->cluster_id = pb.cluster_id;
    return 0;
}

void msg_finish_upgrade_request_encode(const struct msg_finish_upgrade_request *message,
                                       struct buf *out)
{
    shardkv_v1_FinishUpgradeRequest pb = shardkv_v1_FinishUpgradeRequest_init_zero;
    pb.cluster_id = message->cluster_id;
    wire_encode(shardkv_v1_FinishUpgradeRequest_fields, &pb, out);
}

int msg_finish_upgrade_request_decode(struct bytes bytes, struct msg_finish_upgrade_request *out)
{
    shardkv_v1_FinishUpgradeRequest pb = shardkv_v1_FinishUpgradeRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_FinishUpgradeRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->cluster_id = pb.cluster_id;
    return 0;
}

void msg_reclaim_request_encode(const struct msg_reclaim_request *message, struct buf *out)
{
    const shardkv_v1_ReclaimRequest pb = {.cluster_id = message->cluster_id,
                                          .lost_group = message->lost_group};
    wire_encode(shardkv_v1_ReclaimRequest_fields, &pb, out);
}

int msg_reclaim_request_decode(struct bytes bytes, struct msg_reclaim_request *out)
{
    shardkv_v1_ReclaimRequest pb = shardkv_v1_ReclaimRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_ReclaimRequest_fields, &pb);
    if (error == 0) {
        *out = (struct msg_reclaim_request){pb.cluster_id, pb.lost_group};
    }
    return error;
}

void msg_transfer_request_encode(const struct msg_transfer_request *message, struct buf *out)
{
    shardkv_v1_TransferRequest pb = shardkv_v1_TransferRequest_init_zero;
    pb.cluster_id = message->cluster_id;
    pb.target_id = message->target_id;
    wire_encode(shardkv_v1_TransferRequest_fields, &pb, out);
}

int msg_transfer_request_decode(struct bytes bytes, struct msg_transfer_request *out)
{
    shardkv_v1_TransferRequest pb = shardkv_v1_TransferRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_TransferRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->cluster_id = pb.cluster_id;
    out->target_id = pb.target_id;
    return 0;
}

static_assert((int)MSG_MEMBER_ADD_LEARNER == (int)shardkv_v1_ChangeMemberRequest_Kind_ADD_LEARNER &&
                  (int)MSG_MEMBER_PROMOTE == (int)shardkv_v1_ChangeMemberRequest_Kind_PROMOTE &&
                  (int)MSG_MEMBER_ADD_VOTER == (int)shardkv_v1_ChangeMemberRequest_Kind_ADD_VOTER &&
                  (int)MSG_MEMBER_REMOVE == (int)shardkv_v1_ChangeMemberRequest_Kind_REMOVE &&
                  (int)MSG_MEMBER_SET_ADDRESS ==
                      (int)shardkv_v1_ChangeMemberRequest_Kind_SET_ADDRESS,
              "the numbers are those of the .proto");

void msg_change_member_request_encode(const struct msg_change_member_request *message,
                                      struct buf *out)
{
    shardkv_v1_ChangeMemberRequest pb = shardkv_v1_ChangeMemberRequest_init_zero;
    struct bytes address = wire_text_view(message->address, sizeof(message->address));
    pb.cluster_id = message->cluster_id;
    pb.kind = (shardkv_v1_ChangeMemberRequest_Kind)message->kind;
    pb.id = message->id;
    wire_put_bytes(&pb.address, &address);
    wire_encode(shardkv_v1_ChangeMemberRequest_fields, &pb, out);
}

int msg_change_member_request_decode(struct bytes bytes, struct msg_change_member_request *out)
{
    shardkv_v1_ChangeMemberRequest pb = shardkv_v1_ChangeMemberRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_text address;
    wire_bind_text(&pb.address, &address, &decoder, WIRE_ADDRESS, out->address,
                   sizeof(out->address));
    int error = wire_decode(&decoder, shardkv_v1_ChangeMemberRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    /* As a number: what came need not be one of the enum's. */
    unsigned kind = (unsigned)pb.kind;
    if (kind < MSG_MEMBER_ADD_LEARNER || kind > MSG_MEMBER_SET_ADDRESS) {
        return ERR_PROTOCOL;
    }
    out->cluster_id = pb.cluster_id;
    out->kind = (enum msg_member_change)kind;
    out->id = pb.id;
    return 0;
}

void msg_admin_response_encode(const struct msg_admin_response *message, struct buf *out)
{
    shardkv_v1_AdminResponse pb = shardkv_v1_AdminResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_encode(shardkv_v1_AdminResponse_fields, &pb, out);
}

int msg_admin_response_decode(struct bytes bytes, struct msg_admin_response *out)
{
    shardkv_v1_AdminResponse pb = shardkv_v1_AdminResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    int error = wire_decode(&decoder, shardkv_v1_AdminResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    return 0;
}
