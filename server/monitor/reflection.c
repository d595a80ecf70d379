/* See reflection.h. No state: each message of a stream is a question, and is answered at once.
 * Extensions are a thing of proto2, and this house has none. */
#include "server/monitor/reflection.h"

#include "proto/descriptors.h"
#include "proto/generated/reflection.h"
#include "server/monitor/services.h"

#include <string.h>

enum { GRPC_NOT_FOUND = 5, GRPC_UNIMPLEMENTED = 12 };
/* A request holds only names, and its response repeats it. */
enum { REQUEST_BYTES_MAX = 64 * 1024 };

/* What stands behind a method's context. */
static const enum method_server kinds[] = {METHOD_BY_REPLICAS, METHOD_BY_CONTROLLERS};

static void refuse(struct msg_reflection_response *out, int32_t status, const char *text)
{
    out->message_response_case = MSG_REFLECTION_RESPONSE_ERROR_RESPONSE_FIELD;
    out->error_response.error_code = status;
    out->error_response.error_message = bytes_of_string(text);
}

static void answer_file(const struct descriptor_file *file, struct msg_reflection_response *out)
{
    if (file == NULL) {
        refuse(out, GRPC_NOT_FOUND, "there is no such file or symbol");
        return;
    }
    out->message_response_case = MSG_REFLECTION_RESPONSE_FILE_DESCRIPTOR_RESPONSE_FIELD;
    out->file_descriptor_response.file_count = 1;
    out->file_descriptor_response.file_descriptor_proto[0] = bytes_of(file->data, file->size);
}

static void answer_services(enum method_server kind, struct msg_reflection_response *out)
{
    static_assert((int)SERVICES_MAX <= (int)REFLECTION_SERVICES_MAX);
    struct served_service services[SERVICES_MAX];
    out->message_response_case = MSG_REFLECTION_RESPONSE_LIST_SERVICES_RESPONSE_FIELD;
    out->list_services_response.service_count = (uint32_t)services_list(kind, services);
    for (size_t i = 0; i < out->list_services_response.service_count; i++) {
        out->list_services_response.service[i].name = services[i].name;
    }
}

static void answer(const struct msg_reflection_request *asked, enum method_server kind,
                   struct msg_reflection_response *out)
{
    switch (asked->message_request_case) {
    case MSG_REFLECTION_REQUEST_FILE_BY_FILENAME_FIELD:
        answer_file(descriptor_by_name(asked->file_by_filename), out);
        return;
    case MSG_REFLECTION_REQUEST_FILE_CONTAINING_SYMBOL_FIELD:
        answer_file(descriptor_by_symbol(asked->file_containing_symbol), out);
        return;
    case MSG_REFLECTION_REQUEST_LIST_SERVICES_FIELD:
        answer_services(kind, out);
        return;
    case MSG_REFLECTION_REQUEST_ALL_EXTENSION_NUMBERS_OF_TYPE_FIELD:
        if (descriptor_by_symbol(asked->all_extension_numbers_of_type) != NULL) {
            out->message_response_case =
                MSG_REFLECTION_RESPONSE_ALL_EXTENSION_NUMBERS_RESPONSE_FIELD;
            out->all_extension_numbers_response.base_type_name =
                asked->all_extension_numbers_of_type;
            return;
        }
        break;
    case MSG_REFLECTION_REQUEST_FILE_CONTAINING_EXTENSION_FIELD:
        break;
    default:
        refuse(out, GRPC_UNIMPLEMENTED, "unsupported reflection request");
        return;
    }
    refuse(out, GRPC_NOT_FOUND, "there is no such type or extension");
}

static bool take_message(void *context, struct rpc_stream *stream, struct bytes message,
                         struct blob *owner)
{
    (void)owner;
    const enum method_server *kind = context;
    struct msg_reflection_request asked;
    struct buf reply = {0};
    int error = message.size > REQUEST_BYTES_MAX ? ERR_TOO_LARGE
                                                 : msg_reflection_request_decode(message, &asked);
    if (error == 0) {
        struct msg_reflection_response response;
        memset(&response, 0, sizeof(response)); /* all of its union */
        response.original_request = message;
        answer(&asked, *kind, &response);
        msg_reflection_response_encode(&response, &reply);
        error = rpc_stream_send(stream, &reply);
    }
    if (error != 0) { /* it is no question, or its client asks for ever and reads nothing */
        rpc_stream_cancel(stream);
    }
    buf_deinit(&reply);
    return true;
}

static void closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)context;
    (void)stream;
    (void)error;
    (void)text;
}

int reflection_add_methods(struct rpc_server *server, enum method_server kind)
{
    const struct rpc_stream_events reflection_events = {.message = take_message, .closed = closed};
    void *context = (void *)(uintptr_t)&kinds[kind == METHOD_BY_REPLICAS ? 0 : 1];
    int error = rpc_server_add_stream(server, METHOD_REFLECTION, &reflection_events, context);
    return error != 0 ? error
                      : rpc_server_add_stream(server, METHOD_REFLECTION_ALPHA, &reflection_events,
                                              context);
}
