/* Queues a call's responses until the client can take them. */
#include "base/assert.h"
#include "base/min_max.h"
#include "gateway/etcd/transport/internal.h"

#include <llhttp.h>

enum {
    FULL_BYTES = 256 * 1024,
    SMALL_BYTES = 4096, /* such a unary reply is never refused */
};

static bool is_stream(const struct etcd_call *call)
{
    return call->route != NULL && call->route->method->streams_responses;
}

size_t etcd_reply__unsent_bytes(const struct etcd_call *call)
{
    return byte_queue_size(&call->reply.output) - call->reply.sent_bytes;
}

bool etcd_call_is_full(const struct etcd_call *call)
{
    return etcd_reply__unsent_bytes(call) + byte_queue_size(&call->reply.unconverted) +
               call->reply.converting_bytes >=
           FULL_BYTES;
}

/* The call may have written, and the client of a stream resumes after UNAVAILABLE. */
void etcd_reply__lose(struct etcd_call *call)
{
    byte_queue_deinit(&call->reply.unconverted);
    call->is_finished = call->reply.code != 0;
    etcd_call__finish(call,
                      etcd_status_of(call->route->only_reads ? ETCD_NO_MEMORY : ETCD_TIMEOUT));
}

bool etcd_reply__reserve(struct etcd_call *call, size_t more)
{
    struct charge *charge = &call->charge;
    uint64_t before = charge->amount;
    uint64_t cost = etcd_call__cost(call, more);
    if (cost <= before || accounting_set(charge, cost)) {
        return true;
    }
    charge_overdraw(charge, cost);
    if ((more <= SMALL_BYTES && !is_stream(call)) ||
        budget_overdraft(charge->budget, charge->account) <= budget_limit(charge->budget) / 4) {
        return true;
    }
    charge_overdraw(charge, before);
    etcd_reply__lose(call);
    return false;
}

static struct byte_queue *queue_of(struct etcd_call *call)
{
    return call->format == CALL_FORMAT_JSON ? &call->reply.unconverted : &call->reply.output;
}

static void append_prefix(struct buf *out, size_t size)
{
    const uint8_t prefix[GRPC_PREFIX_BYTES] = {0, (uint8_t)(size >> 24), (uint8_t)(size >> 16),
                                               (uint8_t)(size >> 8), (uint8_t)size};
    buf_append(out, prefix, sizeof(prefix));
}

/* Appends the prefix, and allocates `copied_bytes` more. NULL: the message is to be dropped. */
static struct buf *begin_message(struct etcd_call *call, size_t size, size_t copied_bytes)
{
    if (call->is_finished || !etcd_reply__reserve(call, size)) {
        return NULL;
    }
    struct byte_queue *queue = queue_of(call);
    struct buf *out = queue->next.size > 0 ? &queue->next : &queue->buf;
    if (size > INT32_MAX || !buffer_try_reserve(out, GRPC_PREFIX_BYTES + copied_bytes)) {
        etcd_reply__lose(call);
        return NULL;
    }
    if (call->format != CALL_FORMAT_PAGE) {
        append_prefix(out, size);
    }
    loop_defer(&call->task);
    return out;
}

void etcd_call_send_encoded(struct etcd_call *call, const struct bytes *parts, size_t count)
{
    size_t size = 0;
    for (size_t i = 0; i < count; i++) {
        size += parts[i].size;
    }
    struct buf *out = begin_message(call, size, size);
    for (size_t i = 0; i < count && out != NULL; i++) {
        buf_append_bytes(out, parts[i]);
    }
    call->reply.was_full |= is_stream(call) && etcd_call_is_full(call);
}

void etcd_call_send_buffer(struct etcd_call *call, struct buf *response)
{
    if (response->size < FULL_BYTES || queue_of(call)->next.size > 0) {
        etcd_call_send_encoded(call, &(struct bytes){response->data, response->size}, 1);
    } else if (begin_message(call, response->size, 0) != NULL) {
        queue_of(call)->next = *response;
        buf_init(response);
        call->reply.was_full = is_stream(call);
    }
    buf_clear(response);
}

void etcd_call_send(struct etcd_call *call, const void *response)
{
    static struct buf encoded;
    if (!call->is_finished) {
        message_encode(call->route->method->response, response, &encoded);
        etcd_call_send_buffer(call, &encoded);
    }
    if (encoded.capacity > FULL_BYTES) {
        buf_deinit(&encoded);
    }
}

bool etcd_call_is_json(const struct etcd_call *call)
{
    return call->format == CALL_FORMAT_JSON;
}

void etcd_call_begin_parts(struct etcd_call *call, size_t size)
{
    ASSERT(!is_stream(call));
    call->reply.announced_bytes = call->reply.missing_bytes = size;
    if (!call->is_finished && !etcd_call_is_json(call)) {
        ASSERT_CMP(size, <=, INT32_MAX);
        append_prefix(&call->reply.output.buf, size);
    }
}

void etcd_call_send_part(struct etcd_call *call, struct bytes part)
{
    struct call_reply *reply = &call->reply;
    ASSERT_CMP(part.size, <=, reply->missing_bytes);
    reply->missing_bytes -= part.size;
    if (call->is_finished || !etcd_reply__reserve(call, part.size)) {
        return;
    }
    if (!byte_queue_append(&reply->output, part)) {
        etcd_reply__lose(call);
    }
    reply->was_full |= etcd_call_is_full(call);
    loop_defer(&call->task);
}

void etcd_reply__write(struct etcd_call *call, size_t size)
{
    struct call_reply *reply = &call->reply;
    while (size > 0) {
        struct bytes view = byte_queue_view(&reply->output);
        size_t count = min_of(size, view.size - reply->sent_bytes);
        /* NOLINTNEXTLINE(clang-analyzer-core.NullPointerArithm): `size` bytes are queued */
        etcd_connection__write(call->connection, bytes_of(view.data + reply->sent_bytes, count));
        reply->sent_bytes += count;
        reply->stalled_s = 0;
        size -= count;
        /* Consuming moves the rest, which is worthwhile only if the queue may grow. */
        if (reply->sent_bytes == view.size ||
            (!reply->is_complete && reply->sent_bytes >= FULL_BYTES)) {
            byte_queue_consume(&reply->output, reply->sent_bytes);
            reply->sent_bytes = 0;
        }
    }
    if (reply->was_full && !etcd_call_is_full(call)) {
        loop_defer(&call->task);
    }
}

static bool is_ready(const struct etcd_call *call)
{
    return call->reply.is_complete || ((is_stream(call) || call->reply.announced_bytes > 0) &&
                                       etcd_reply__unsent_bytes(call) > 0);
}

static void complete(struct etcd_call *call)
{
    if (call->reply.code != 0 && !is_stream(call)) {
        byte_queue_deinit(&call->reply.output);
        call->reply.announced_bytes = call->reply.missing_bytes = 0;
    }
    ASSERT(call->reply.missing_bytes == 0);
    if (call->format != CALL_FORMAT_GRPC) {
        etcd_json__complete(call);
    }
    call->reply.is_complete = true;
}

void etcd_reply__update(struct etcd_call *call)
{
    struct etcd_connection *connection = call->connection;
    struct call_reply *reply = &call->reply;
    if (reply->is_complete || connection->state != ETCD_CONNECTION_OPEN) {
        return;
    }
    if (reply->converting_bytes == 0 && byte_queue_size(&reply->unconverted) > 0) {
        etcd_json__convert(call);
    }
    /* The HTTP status has been sent, and a gRPC client would take a status for a corrupt message. */
    if (reply->code != 0 && reply->announced_bytes > 0 && reply->has_sent_headers) {
        connection->protocol->reset(call);
        loop_defer(&connection->task);
        return;
    }
    if (call->is_finished && reply->converting_bytes == 0) {
        complete(call);
    } else if (reply->announced_bytes > 0) {
        reply->http_status = HTTP_STATUS_OK;
    }
    if (is_ready(call)) {
        connection->protocol->reply(call);
        loop_defer(&connection->task);
    }
}
