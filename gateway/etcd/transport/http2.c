/* HTTP/2 through nghttp2, which also answers pings and limits floods of control frames. Only the
 * streams' windows slow a client down, so a paused stream never blocks the others. */
#include "base/assert.h"
#include "base/min_max.h"
#include "gateway/etcd/transport/internal.h"

#include <malloc.h>
#include <nghttp2/nghttp2.h>
#include <stdio.h>

enum {
    STREAMS_MAX = 8192,
    QUEUED_FRAMES_MAX = 3 * STREAMS_MAX,
    RESETS_PER_S = 2000, /* after a burst of twice STREAMS_MAX */
    CONNECTION_WINDOW_BYTES = 16 * 1024 * 1024,
    FRAME_HEADER_BYTES = 9,
    MESSAGE_BYTES_MAX = 1024,
};

struct headers {
    nghttp2_nv items[4];
    size_t count;
    char number[16];
    char message[MESSAGE_BYTES_MAX];
};

static void check(struct etcd_connection *connection, int result)
{
    if (nghttp2_is_fatal(result)) {
        etcd_connection__reject(connection, nghttp2_strerror(result));
    }
}

/* ---- replies ---- */

static void add_header(struct headers *headers, const char *name, const char *value)
{
    headers->items[headers->count++] = (nghttp2_nv){(uint8_t *)name, (uint8_t *)value, strlen(name),
                                                    strlen(value), NGHTTP2_NV_FLAG_NO_COPY_NAME};
}

static void add_number(struct headers *headers, const char *name, int value)
{
    snprintf(headers->number, sizeof(headers->number), "%d", value);
    add_header(headers, name, headers->number);
}

static void add_status(struct headers *headers, const struct call_reply *reply)
{
    if (reply->code == 0) {
        add_header(headers, "grpc-status", "0");
        return;
    }
    const size_t escape_bytes = sizeof("%00");
    size_t size = 0;
    for (const uint8_t *at = (const uint8_t *)reply->message;
         *at != '\0' && size + escape_bytes <= sizeof(headers->message); at++) {
        bool is_plain = *at >= ' ' && *at <= '~' && *at != '%';
        size += (size_t)snprintf(headers->message + size, escape_bytes, is_plain ? "%c" : "%%%02X",
                                 *at);
    }
    add_number(headers, "grpc-status", reply->code);
    add_header(headers, "grpc-message", headers->message);
}

static ssize_t measure_data(nghttp2_session *session, int32_t stream_id, uint8_t *unused,
                            size_t size_max, uint32_t *flags, nghttp2_data_source *source,
                            void *connection)
{
    (void)unused;
    (void)source;
    const struct etcd_call *call = nghttp2_session_get_stream_user_data(session, stream_id);
    size_t size = call != NULL ? etcd_reply__unsent_bytes(call) : 0;
    if (call == NULL || (size == 0 && !call->reply.is_complete)) {
        return NGHTTP2_ERR_DEFERRED;
    }
    *flags |= NGHTTP2_DATA_FLAG_NO_COPY;
    if (size <= size_max && call->reply.is_complete) {
        *flags |= NGHTTP2_DATA_FLAG_EOF;
        if (call->format == CALL_FORMAT_GRPC) {
            struct headers trailers = {0};
            add_status(&trailers, &call->reply);
            *flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
            check(connection,
                  nghttp2_submit_trailer(session, stream_id, trailers.items, trailers.count));
        }
    }
    return (ssize_t)min_of(size, size_max);
}

static bool is_output_full(const struct etcd_connection *connection)
{
    return byte_queue_size(&connection->output) >= CONNECTION_WRITE_BYTES;
}

/* It directly follows measure_data. */
static int write_data(nghttp2_session *session, nghttp2_frame *frame, const uint8_t *header,
                      size_t size, nghttp2_data_source *source, void *connection)
{
    (void)source;
    etcd_connection__write(connection, bytes_of(header, FRAME_HEADER_BYTES));
    etcd_reply__write(nghttp2_session_get_stream_user_data(session, frame->hd.stream_id), size);
    return is_output_full(connection) ? NGHTTP2_ERR_PAUSE : 0;
}

static void submit_reply(struct etcd_call *call)
{
    static const nghttp2_data_provider body = {.read_callback = measure_data};
    struct etcd_connection *connection = call->connection;
    if (call->reply.has_sent_headers) {
        check(connection, nghttp2_session_resume_data(connection->session, call->stream_id));
        return;
    }
    call->reply.has_sent_headers = true;
    bool has_body = etcd_reply__unsent_bytes(call) > 0 && !call->request.is_head;
    struct headers headers = {0};
    if (call->format == CALL_FORMAT_GRPC) {
        add_header(&headers, ":status", "200");
        add_header(&headers, "content-type", "application/grpc");
        if (!has_body) {
            add_status(&headers, &call->reply);
        }
    } else {
        add_number(&headers, ":status", call->reply.http_status);
        add_header(&headers, "content-type", etcd_json__content_type(call));
    }
    check(connection, nghttp2_submit_response(connection->session, call->stream_id, headers.items,
                                              headers.count, has_body ? &body : NULL));
}

static bool ends_stream(const nghttp2_frame *frame)
{
    return (frame->hd.type == NGHTTP2_HEADERS || frame->hd.type == NGHTTP2_DATA) &&
           (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;
}

static int on_frame_sent(nghttp2_session *session, const nghttp2_frame *frame, void *connection)
{
    (void)session;
    if (frame->hd.type == NGHTTP2_GOAWAY && frame->goaway.error_code != NGHTTP2_NO_ERROR) {
        const nghttp2_goaway *goaway = &frame->goaway;
        char why[MESSAGE_BYTES_MAX];
        snprintf(why, sizeof(why), "%s %.*s", nghttp2_http2_strerror(goaway->error_code),
                 (int)goaway->opaque_data_len,
                 goaway->opaque_data != NULL ? (const char *)goaway->opaque_data : "");
        etcd_connection__reject(connection, why);
    }
    return 0;
}

static bool produce(struct etcd_connection *connection)
{
    nghttp2_session *session = connection->session;
    ssize_t size = 1;
    while (size > 0 && !is_output_full(connection)) {
        const uint8_t *data = NULL;
        size = nghttp2_session_mem_send(session, &data);
        etcd_connection__write(connection, bytes_of(data, size > 0 ? (size_t)size : 0));
    }
    check(connection, (int)size);
    if (!nghttp2_session_want_read(session) && !nghttp2_session_want_write(session)) {
        etcd_connection__advance(connection, ETCD_CONNECTION_FLUSHING);
    }
    return is_output_full(connection);
}

/* REFUSED_STREAM would claim that the call was not executed. */
static void reset(struct etcd_call *call)
{
    nghttp2_session *session = call->connection->session;
    check(call->connection,
          nghttp2_submit_rst_stream(session, 0, call->stream_id, NGHTTP2_INTERNAL_ERROR));
    nghttp2_session_set_stream_user_data(session, call->stream_id, NULL);
    etcd_call__detach(call);
}

/* ---- closing ---- */

/* The first GOAWAY stops new calls. After a round trip or a tick, the second one names the last call. */
static void drain(struct etcd_connection *connection)
{
    check(connection, nghttp2_submit_shutdown_notice(connection->session));
    (void)produce(connection); /* the ping would overtake it */
    check(connection, nghttp2_submit_ping(connection->session, 0, NULL));
    connection->awaits_last_call = true;
}

static void finish_drain(struct etcd_connection *connection)
{
    if (connection->awaits_last_call) {
        connection->awaits_last_call = false;
        int32_t last_id = nghttp2_session_get_last_proc_stream_id(connection->session);
        check(connection,
              nghttp2_submit_goaway(connection->session, 0, last_id, NGHTTP2_NO_ERROR, NULL, 0));
        loop_defer(&connection->task);
    }
}

/* After an early reply, the rest of the request is not needed (RFC 9113, 8.1). But nghttp2 closes a
 * connection that sends many frames for streams that were reset, so the client gets time to stop. */
static void tick(struct etcd_connection *connection)
{
    nghttp2_session *session = connection->session;
    for (struct etcd_call *at = TAILQ_FIRST(&connection->calls); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        if (at->reply.is_overdue) {
            check(connection,
                  nghttp2_submit_rst_stream(session, 0, at->stream_id, NGHTTP2_NO_ERROR));
            loop_defer(&connection->task);
        }
        at->reply.is_overdue = !at->reply.is_overdue && at->reply.is_complete &&
                               nghttp2_session_get_stream_local_close(session, at->stream_id) == 1;
    }
    finish_drain(connection);
}

/* ---- requests ---- */

static bool opens_stream(const nghttp2_frame *frame)
{
    return frame->hd.type == NGHTTP2_HEADERS && frame->headers.cat == NGHTTP2_HCAT_REQUEST;
}

static int on_headers_begin(nghttp2_session *session, const nghttp2_frame *frame, void *connection)
{
    if (opens_stream(frame)) {
        struct etcd_call *call = etcd_call__create(connection);
        call->stream_id = frame->hd.stream_id;
        nghttp2_session_set_stream_user_data(session, call->stream_id, call);
    }
    return 0;
}

static int on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
                     size_t name_size, const uint8_t *value, size_t value_size, uint8_t flags,
                     void *connection)
{
    (void)flags;
    (void)connection;
    struct etcd_call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (call != NULL && opens_stream(frame)) {
        etcd_request__add_header(call, bytes_of(name, name_size), bytes_of(value, value_size));
    }
    return 0;
}

static int on_data(nghttp2_session *session, uint8_t flags, int32_t stream_id, const uint8_t *data,
                   size_t size, void *connection)
{
    (void)flags;
    struct etcd_call *call = nghttp2_session_get_stream_user_data(session, stream_id);
    if (call != NULL && call->route != NULL) {
        etcd_request__add_data(call, bytes_of(data, size));
    }
    check(connection, nghttp2_session_consume_connection(session, size));
    return 0;
}

static int on_frame(nghttp2_session *session, const nghttp2_frame *frame, void *connection)
{
    struct etcd_call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (call != NULL && opens_stream(frame)) {
        etcd_request__end_headers(call);
    }
    if (call != NULL && ends_stream(frame)) {
        etcd_request__end(call);
    }
    if (frame->hd.type == NGHTTP2_PING && (frame->hd.flags & NGHTTP2_FLAG_ACK) != 0) {
        finish_drain(connection);
    }
    return 0;
}

/* When grpc-go disconnects, its GOAWAY names one of its own streams. That deserves no warning. */
static int on_invalid_frame(nghttp2_session *session, const nghttp2_frame *frame, int error,
                            void *connection)
{
    (void)session;
    (void)error;
    if (frame->hd.type == NGHTTP2_GOAWAY) {
        etcd_connection__advance(connection, ETCD_CONNECTION_FLUSHING);
    }
    return 0;
}

static int on_stream_closed(nghttp2_session *session, int32_t stream_id, uint32_t error,
                            void *connection)
{
    (void)error;
    (void)connection;
    struct etcd_call *call = nghttp2_session_get_stream_user_data(session, stream_id);
    if (call != NULL) {
        etcd_call__detach(call);
    }
    return 0;
}

/* Even refusals take memory until the client reads them. */
static bool is_flooded(const struct etcd_connection *connection)
{
    const struct charge *charge = &connection->charge;
    return nghttp2_session_get_outbound_queue_size(connection->session) > QUEUED_FRAMES_MAX ||
           budget_overdraft(charge->budget, charge->account) >
               budget_limit(charge->budget) / 2 + BUDGET_LOAN_BYTES;
}

static size_t receive(struct etcd_connection *connection, struct bytes bytes)
{
    check(connection, is_flooded(connection) ? NGHTTP2_ERR_FLOODED
                                             : (int)nghttp2_session_mem_recv(
                                                   connection->session, bytes.data, bytes.size));
    return bytes.size;
}

static void open_window(struct etcd_call *call)
{
    check(call->connection,
          nghttp2_session_consume_stream(call->connection->session, call->stream_id,
                                         call->request.window_bytes));
}

/* ---- the session ---- */

/* A client decides how much nghttp2 holds, with unfinished headers and unread control frames. */
static void *session_realloc(void *block, size_t size, void *context)
{
    struct etcd_connection *connection = context;
    connection->session_bytes -= malloc_usable_size(block);
    block = mem_realloc(block, size);
    connection->session_bytes += malloc_usable_size(block);
    return block;
}

static void *session_malloc(size_t size, void *context)
{
    return session_realloc(NULL, size, context);
}

static void *session_calloc(size_t count, size_t size, void *context)
{
    struct etcd_connection *connection = context;
    void *block = mem_calloc(count, size);
    connection->session_bytes += malloc_usable_size(block);
    return block;
}

static void session_free(void *block, void *context)
{
    struct etcd_connection *connection = context;
    connection->session_bytes -= malloc_usable_size(block);
    free(block);
}

static nghttp2_session *create_session(struct etcd_connection *connection)
{
    nghttp2_session_callbacks *callbacks = NULL;
    nghttp2_option *options = NULL;
    int error = nghttp2_session_callbacks_new(&callbacks) | nghttp2_option_new(&options);
    ASSERT(error == 0);
    nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, on_headers_begin);
    nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
    nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
    nghttp2_session_callbacks_set_on_invalid_frame_recv_callback(callbacks, on_invalid_frame);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_stream_closed);
    nghttp2_session_callbacks_set_send_data_callback(callbacks, write_data);
    nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, on_frame_sent);
    nghttp2_option_set_no_auto_window_update(options, 1);
    /* etcd's Go client can send a whole URL as its :authority, which nghttp2's checks would refuse. */
    nghttp2_option_set_no_http_messaging(options, 1);
    nghttp2_option_set_no_closed_streams(options, 1);
    nghttp2_option_set_stream_reset_rate_limit(options, 2 * STREAMS_MAX, RESETS_PER_S);
    nghttp2_session *session = NULL;
    nghttp2_mem memory = {connection, session_malloc, session_free, session_calloc,
                          session_realloc};
    error = nghttp2_session_server_new3(&session, callbacks, connection, options, &memory);
    ASSERT(error == 0);
    nghttp2_option_del(options);
    nghttp2_session_callbacks_del(callbacks);
    return session;
}

static void open_session(struct etcd_connection *connection)
{
    static const nghttp2_settings_entry settings[] = {
        {NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, STREAMS_MAX},
        {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, CALL_WINDOW_BYTES},
    };
    nghttp2_session *session = create_session(connection);
    connection->session = session;
    check(connection,
          nghttp2_submit_settings(session, 0, settings, sizeof(settings) / sizeof(*settings)));
    check(connection,
          nghttp2_session_set_local_window_size(session, 0, 0, CONNECTION_WINDOW_BYTES));
}

static void close_session(struct etcd_connection *connection)
{
    nghttp2_session_del(connection->session);
}

const struct http_protocol etcd_http2 = {
    .open = open_session,
    .close = close_session,
    .receive = receive,
    .produce = produce,
    .tick = tick,
    .drain = drain,
    .reply = submit_reply,
    .open_window = open_window,
    .reset = reset,
};
