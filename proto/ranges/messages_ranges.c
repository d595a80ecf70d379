/* See messages_ranges.h. */
#include "proto/ranges/messages_ranges.h"

#include "base/assert.h"
#include "proto/messages/messages_parts.h"

static_assert(RANGE_ACTION_AGE == (int)shardkv_v1_ChangeRangesRequest_Action_AGE &&
                  RANGE_STEP_MOVE == (int)shardkv_v1_RangeStep_Kind_MOVE,
              "the numbers are those of the .proto");

static bool put_step(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                     uint32_t index)
{
    const struct range_step *step = (const struct range_step *)context + index;
    shardkv_v1_RangeStep pb = shardkv_v1_RangeStep_init_zero;
    pb.kind = (shardkv_v1_RangeStep_Kind)step->kind;
    pb.shard = step->shard;
    pb.to = step->to;
    wire_put_bytes(&pb.key, &step->key);
    pb.group = step->group;
    pb.why = (shardkv_v1_Job_Why)step->why;
    pb.reported_config = step->reported_config;
    return wire_put_message(stream, field, shardkv_v1_RangeStep_fields, &pb);
}

void msg_change_ranges_request_encode(const struct msg_change_ranges_request *message,
                                      struct buf *out)
{
    ASSERT_CMP(message->step_count, <=, RANGE_STEPS_MAX);
    shardkv_v1_ChangeRangesRequest pb = shardkv_v1_ChangeRangesRequest_init_zero;
    struct wire_parts steps;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.action = (shardkv_v1_ChangeRangesRequest_Action)message->action;
    wire_put_bytes(&pb.prefix, &message->prefix);
    pb.fence_version = message->fence_version;
    pb.first_row_version = message->first_row_version;
    pb.is_watched = message->is_watched;
    pb.has_keys = message->has_keys;
    pb.target_bytes = message->target_bytes;
    pb.hot_per_second = message->hot_per_second;
    pb.merge_after_ms = message->merge_after_ms;
    pb.manual = message->manual;
    wire_put_parts(&pb.steps, &steps, message->step_count, put_step, message->steps);
    wire_encode(shardkv_v1_ChangeRangesRequest_fields, &pb, out);
}

static int take_step(void *context, struct bytes element)
{
    struct msg_change_ranges_request *message = context;
    shardkv_v1_RangeStep pb = shardkv_v1_RangeStep_init_zero;
    struct wire_decoder decoder = {.input = element};
    struct wire_bytes key;
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_RangeStep_fields, &pb);
    if (error != 0 || message->step_count == RANGE_STEPS_MAX) {
        return error != 0 ? error : ERR_TOO_LARGE;
    }
    unsigned kind = (unsigned)pb.kind;
    unsigned why = (unsigned)pb.why;
    if (kind < RANGE_STEP_SPLIT || kind > RANGE_STEP_MOVE || why < CONFIG_JOB_MOVE ||
        why > CONFIG_JOB_MERGE) {
        return ERR_PROTOCOL;
    }
    message->steps[message->step_count++] =
        (struct range_step){.kind = (enum range_step_kind)kind,
                            .shard = pb.shard,
                            .to = pb.to,
                            .key = key.view,
                            .group = pb.group,
                            .why = (enum config_job_why)why,
                            .reported_config = pb.reported_config};
    return 0;
}

int msg_change_ranges_request_decode(struct bytes bytes, struct msg_change_ranges_request *out)
{
    shardkv_v1_ChangeRangesRequest pb = shardkv_v1_ChangeRangesRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes prefix;
    struct wire_list steps;
    *out = (struct msg_change_ranges_request){0};
    wire_bind_bytes(&pb.prefix, &prefix, &decoder, KEY_BYTES_MAX);
    wire_bind_list(&pb.steps, &steps, &decoder, take_step, out);
    int error = wire_decode(&decoder, shardkv_v1_ChangeRangesRequest_fields, &pb);
    unsigned action = (unsigned)pb.action;
    if (error != 0 || action < RANGE_ACTION_FENCE || action > RANGE_ACTION_AGE) {
        return error != 0 ? error : ERR_PROTOCOL;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->action = (enum range_action)action;
    out->prefix = prefix.view;
    out->fence_version = pb.fence_version;
    out->first_row_version = pb.first_row_version;
    out->is_watched = pb.is_watched;
    out->has_keys = pb.has_keys;
    out->target_bytes = pb.target_bytes;
    out->hot_per_second = pb.hot_per_second;
    out->merge_after_ms = pb.merge_after_ms;
    out->manual = pb.manual;
    return 0;
}
