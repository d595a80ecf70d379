/* See reflection.h. No state: each message of a stream is a question, and is answered at once.
 * Extensions are a thing of proto2, and this house has none. */
#include "server/monitor/reflection.h"

#include "server/monitor/services.h"
#include "proto/descriptors.h"
#include "proto/messages/messages_standard.h"

enum { GRPC_NOT_FOUND = 5, GRPC_UNIMPLEMENTED = 12 };
/* A request holds only names, and its response repeats it. */
enum { REQUEST_BYTES_MAX = 64 * 1024 };

/* What stands behind a method's context. */
static const enum method_server kinds[] = {METHOD_BY_REPLICAS, METHOD_BY_CONTROLLERS};

static void answer_file(struct bytes request, const struct descriptor_file *file, struct buf *out)
{
    if (file == NULL) {
        msg_reflection_error_encode(request, GRPC_NOT_FOUND, "there is no such file or symbol",
                                    out);
        return;
    }
    msg_reflection_file_encode(request, bytes_of(file->data, file->size), out);
}

static void answer_services(struct bytes request, enum method_server kind, struct buf *out)
{
    struct served_service services[SERVICES_MAX];
    struct bytes names[SERVICES_MAX];
    size_t count = services_list(kind, services);
    for (size_t i = 0; i < count; i++) {
        names[i] = services[i].name;
    }
    msg_reflection_services_encode(request, names, (uint32_t)count, out);
}

static void answer(struct bytes request, const struct msg_reflection_request *asked,
                   enum method_server kind, struct buf *out)
{
    switch (asked->kind) {
    case REFLECTION_FILE:
        answer_file(request, descriptor_by_name(asked->text), out);
        return;
    case REFLECTION_SYMBOL:
        answer_file(request, descriptor_by_symbol(asked->text), out);
        return;
    case REFLECTION_SERVICES:
        answer_services(request, kind, out);
        return;
    case REFLECTION_EXTENSIONS_OF_TYPE:
        if (descriptor_by_symbol(asked->text) != NULL) {
            msg_reflection_extensions_encode(request, asked->text, out);
            return;
        }
        break;
    case REFLECTION_EXTENSION:
        break;
    case REFLECTION_NOTHING:
        msg_reflection_error_encode(request, GRPC_UNIMPLEMENTED, "unsupported reflection request",
                                    out);
        return;
    }
    msg_reflection_error_encode(request, GRPC_NOT_FOUND, "there is no such type or extension", out);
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
        answer(message, &asked, *kind, &reply);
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
