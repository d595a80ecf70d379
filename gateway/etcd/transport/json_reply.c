/* Writes responses and errors in the JSON of etcd's gRPC gateway. A pool thread converts large ones. */
#include "base/assert.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/transport/internal.h"

#include <llhttp.h>

enum {
    EXPANSION = 6, /* an estimate: the memory that a conversion takes per byte of protobuf */
};

struct conversion {
    struct etcd_call *call;
    const struct etcd_method *method;
    struct byte_queue messages;
    struct buf text;
    bool is_chunked, has_failed;
};

/* Some clients expect exactly one object in each chunk. */
static void append_object(struct buf *out, struct bytes object, bool is_chunked)
{
    if (is_chunked) {
        buf_printf(out, "%zx\r\n", object.size);
    }
    buf_append_bytes(out, object);
    if (is_chunked) {
        buf_printf(out, "\r\n");
    }
}

static bool convert_message(struct conversion *conversion, struct bytes encoded)
{
    const struct message_type *type = conversion->method->response;
    struct message_arena arena = {0};
    const char *why = NULL;
    const void *message = message_decode(type, encoded, &arena, &why);
    if (message != NULL && conversion->method->streams_responses) {
        struct buf object = {0};
        buf_printf(&object, "{\"result\":");
        message_encode_json(type, message, &object);
        buf_printf(&object, "}\n");
        append_object(&conversion->text, buf_view(&object), conversion->is_chunked);
        buf_deinit(&object);
    } else if (message != NULL) {
        message_encode_json(type, message, &conversion->text);
    }
    message_arena_deinit(&arena);
    return message != NULL;
}

/* Any thread. The queue's second buffer starts right after a prefix (etcd_call_send_buffer). */
static void convert_messages(void *context)
{
    struct conversion *conversion = context;
    struct bytes rest = buf_view(&conversion->messages.buf);
    while (rest.size > 0 && !conversion->has_failed) {
        size_t size = grpc_message_size(rest.data);
        rest = bytes_of(rest.data + GRPC_PREFIX_BYTES, rest.size - GRPC_PREFIX_BYTES);
        if (size > rest.size) {
            rest = buf_view(&conversion->messages.next);
        }
        conversion->has_failed = !convert_message(conversion, bytes_of(rest.data, size));
        rest = bytes_of(rest.data + size, rest.size - size);
    }
    buf_deinit(&conversion->messages.buf);
    buf_deinit(&conversion->messages.next);
}

static void queue_text(struct conversion *conversion)
{
    struct etcd_call *call = conversion->call;
    struct call_reply *reply = &call->reply;
    reply->converting_bytes = 0;
    if (call->connection != NULL &&
        (conversion->has_failed || !byte_queue_move(&reply->output, &conversion->text))) {
        etcd_reply__lose(call);
    } else if (conversion->method->streams_responses) {
        reply->http_status = HTTP_STATUS_OK;
        reply->was_full |= etcd_call_is_full(call);
    }
    buffer_free(conversion->text.data, conversion->text.size);
}

static void convert_in_pool(void *context)
{
    struct conversion *conversion = context;
    fiber_detach();
    convert_messages(conversion);
    (void)fiber_attach();
    queue_text(conversion);
    loop_defer(&conversion->call->task);
    free(conversion);
}

void etcd_json__convert(struct etcd_call *call)
{
    struct call_reply *reply = &call->reply;
    size_t size = byte_queue_size(&reply->unconverted);
    if (size > INLINE_JSON_BYTES_MAX && !etcd_reply__reserve(call, (EXPANSION - 1) * size)) {
        return;
    }
    struct conversion conversion = {.call = call,
                                    .method = call->route->method,
                                    .messages = reply->unconverted,
                                    .is_chunked = reply->is_chunked};
    reply->unconverted = (struct byte_queue){0};
    if (size > INLINE_JSON_BYTES_MAX) {
        reply->converting_bytes = EXPANSION * size;
        reply->was_full = conversion.method->streams_responses;
        fiber_start_request(call->charge.account, convert_in_pool,
                            mem_dup(&conversion, sizeof(conversion)));
    } else {
        convert_messages(&conversion);
        queue_text(&conversion);
    }
}

static void append_field(struct buf *out, const char *name, const char *text)
{
    buf_printf(out, "\"%s\":\"", name);
    for (const uint8_t *at = (const uint8_t *)text; *at != '\0'; at++) {
        bool is_plain = *at >= ' ' && *at <= '~' && *at != '"' && *at != '\\';
        buf_printf(out, is_plain ? "%c" : "\\u%04x", *at);
    }
    buf_printf(out, "\"");
}

const char *etcd_json__reason(int http_status)
{
    static const struct {
        int status;
        const char *text;
    } reasons[] = {
        {200, "OK"},
        {400, "Bad Request"},
        {401, "Unauthorized"},
        {403, "Forbidden"},
        {404, "Not Found"},
        {405, "Method Not Allowed"},
        {408, "Request Timeout"},
        {409, "Conflict"},
        {429, "Too Many Requests"},
        {500, "Internal Server Error"},
        {501, "Not Implemented"},
        {503, "Service Unavailable"},
        {504, "Gateway Timeout"},
    };
    size_t i = 0;
    while (reasons[i].status != http_status) {
        i++;
        ASSERT_CMP(i, <, sizeof(reasons) / sizeof(reasons[0]));
    }
    return reasons[i].text;
}

static void describe_error(const struct etcd_call *call, int http_status, struct buf *out)
{
    const struct call_reply *reply = &call->reply;
    if (call->format == CALL_FORMAT_PAGE) {
        buf_printf(out, "{\"health\":\"false\",");
        append_field(out, "reason", reply->message);
        buf_printf(out, "}");
    } else if (call->route != NULL && call->route->method->streams_responses) {
        buf_printf(out, "{\"error\":{\"grpc_code\":%d,\"http_code\":%d,", reply->code, http_status);
        append_field(out, "message", reply->message);
        buf_printf(out, ",\"http_status\":\"%s\"}}\n", etcd_json__reason(http_status));
    } else {
        buf_printf(out, "{");
        append_field(out, "error", reply->message);
        buf_printf(out, ",\"code\":%d,", reply->code);
        append_field(out, "message", reply->message);
        buf_printf(out, "}");
    }
}

void etcd_json__complete(struct etcd_call *call)
{
    static const int status_by_code[STATUS_CODE_COUNT] = {
        200, 408, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401};
    struct call_reply *reply = &call->reply;
    bool is_unhealthy = call->format == CALL_FORMAT_PAGE && reply->code != 0;
    int status = is_unhealthy ? HTTP_STATUS_SERVICE_UNAVAILABLE : status_by_code[reply->code];
    if (reply->http_status == 0) {
        reply->http_status = status;
    }
    if (reply->code != 0) {
        struct buf object = {0};
        struct buf text = {0};
        describe_error(call, status, &object);
        append_object(&text, buf_view(&object), reply->is_chunked);
        call->connection->socket.failed |= !byte_queue_append(&reply->output, buf_view(&text));
        buf_deinit(&object);
        buf_deinit(&text);
    }
}

const char *etcd_json__content_type(const struct etcd_call *call)
{
    bool is_plain = call->format == CALL_FORMAT_PAGE &&
                    !bytes_has_prefix(byte_queue_view(&call->reply.output), bytes_of_string("{"));
    return is_plain ? "text/plain; charset=utf-8" : "application/json";
}
