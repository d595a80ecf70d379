/* See messages_standard.h. Thread: any; no state. */
#include "proto/messages/messages_standard.h"

#include "proto/grpc/health/v1/health.pb.h"
#include "proto/grpc/reflection/v1/reflection.pb.h"
#include "proto/messages/wire.h"

#include <string.h>

/* ---- health ---- */

int msg_health_request_decode(struct bytes bytes, struct bytes *service)
{
    grpc_health_v1_HealthCheckRequest pb = grpc_health_v1_HealthCheckRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes name;
    wire_bind_bytes(&pb.service, &name, &decoder, SYMBOL_BYTES_MAX);
    int error = wire_decode(&decoder, grpc_health_v1_HealthCheckRequest_fields, &pb);
    *service = name.view;
    return error;
}

void msg_health_response_encode(enum health_status status, struct buf *out)
{
    grpc_health_v1_HealthCheckResponse pb = grpc_health_v1_HealthCheckResponse_init_zero;
    pb.status = (grpc_health_v1_HealthCheckResponse_ServingStatus)status;
    wire_encode(grpc_health_v1_HealthCheckResponse_fields, &pb, out);
}

/* ---- reflection ---- */

typedef grpc_reflection_v1_ServerReflectionResponse response_pb;

int msg_reflection_request_decode(struct bytes bytes, struct msg_reflection_request *out)
{
    grpc_reflection_v1_ServerReflectionRequest pb =
        grpc_reflection_v1_ServerReflectionRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct {
        pb_callback_t *field;
        enum reflection_kind kind;
        struct wire_bytes text;
    } texts[] = {
        {&pb.file_by_filename, REFLECTION_FILE, {0}},
        {&pb.file_containing_symbol, REFLECTION_SYMBOL, {0}},
        {&pb.all_extension_numbers_of_type, REFLECTION_EXTENSIONS_OF_TYPE, {0}},
        {&pb.list_services, REFLECTION_SERVICES, {0}},
    };
    enum { TEXTS = sizeof(texts) / sizeof(texts[0]) };
    for (size_t i = 0; i < TEXTS; i++) {
        wire_bind_bytes(texts[i].field, &texts[i].text, &decoder, SYMBOL_BYTES_MAX);
    }
    int error = wire_decode(&decoder, grpc_reflection_v1_ServerReflectionRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    *out = (struct msg_reflection_request){
        .kind = pb.has_file_containing_extension ? REFLECTION_EXTENSION : REFLECTION_NOTHING};
    for (size_t i = 0; i < TEXTS; i++) {
        if (texts[i].text.view.data != NULL) { /* it is there, perhaps empty */
            *out = (struct msg_reflection_request){texts[i].kind, texts[i].text.view};
        }
    }
    return 0;
}

static void encode(response_pb *pb, struct bytes request, struct buf *out)
{
    wire_put_bytes(&pb->original_request, &request);
    wire_encode(grpc_reflection_v1_ServerReflectionResponse_fields, pb, out);
}

void msg_reflection_file_encode(struct bytes request, struct bytes file, struct buf *out)
{
    response_pb pb = grpc_reflection_v1_ServerReflectionResponse_init_zero;
    pb.has_file_descriptor_response = true;
    wire_put_bytes(&pb.file_descriptor_response.file_descriptor_proto, &file);
    encode(&pb, request, out);
}

static bool put_service(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                        uint32_t index)
{
    const struct bytes *names = context;
    grpc_reflection_v1_ServiceResponse pb = grpc_reflection_v1_ServiceResponse_init_zero;
    wire_put_bytes(&pb.name, &names[index]);
    return wire_put_message(stream, field, grpc_reflection_v1_ServiceResponse_fields, &pb);
}

void msg_reflection_services_encode(struct bytes request, const struct bytes *names, uint32_t count,
                                    struct buf *out)
{
    response_pb pb = grpc_reflection_v1_ServerReflectionResponse_init_zero;
    struct wire_parts services;
    pb.has_list_services_response = true;
    wire_put_parts(&pb.list_services_response.service, &services, count, put_service, names);
    encode(&pb, request, out);
}

void msg_reflection_extensions_encode(struct bytes request, struct bytes type, struct buf *out)
{
    response_pb pb = grpc_reflection_v1_ServerReflectionResponse_init_zero;
    pb.has_all_extension_numbers_response = true;
    wire_put_bytes(&pb.all_extension_numbers_response.base_type_name, &type);
    encode(&pb, request, out);
}

void msg_reflection_error_encode(struct bytes request, int32_t status, const char *text,
                                 struct buf *out)
{
    response_pb pb = grpc_reflection_v1_ServerReflectionResponse_init_zero;
    struct bytes message = bytes_of(text, strlen(text));
    pb.has_error_response = true;
    pb.error_response.error_code = status;
    wire_put_bytes(&pb.error_response.error_message, &message);
    encode(&pb, request, out);
}
