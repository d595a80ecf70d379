/* See messages_clock.h. */
#include "proto/messages/messages_clock.h"

#include "proto/messages/messages_parts.h"

void msg_clock_request_encode(const struct msg_clock_request *message, struct buf *out)
{
    shardkv_v1_ClockRequest pb = shardkv_v1_ClockRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_encode(shardkv_v1_ClockRequest_fields, &pb, out);
}

int msg_clock_request_decode(struct bytes bytes, struct msg_clock_request *out)
{
    shardkv_v1_ClockRequest pb = shardkv_v1_ClockRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    *out = (struct msg_clock_request){0};
    int error = wire_decode(&decoder, shardkv_v1_ClockRequest_fields, &pb);
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
    }
    return error;
}

void msg_clock_response_encode(const struct msg_clock_response *message, struct buf *out)
{
    shardkv_v1_ClockResponse pb = shardkv_v1_ClockResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.term = message->stamp.term;
    pb.log_time_us = message->stamp.time_us;
    pb.unix_time_us = message->unix_time_us;
    wire_encode(shardkv_v1_ClockResponse_fields, &pb, out);
}

int msg_clock_response_decode(struct bytes bytes, struct msg_clock_response *out)
{
    shardkv_v1_ClockResponse pb = shardkv_v1_ClockResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    *out = (struct msg_clock_response){0};
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    int error = wire_decode(&decoder, shardkv_v1_ClockResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->stamp = (struct entry_stamp){.term = pb.term, .time_us = pb.log_time_us};
        out->unix_time_us = pb.unix_time_us;
    }
    return error;
}
