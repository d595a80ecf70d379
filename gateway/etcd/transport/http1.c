/* HTTP/1.1, with one call at a time. The parser pauses after a request until its reply is written.
 * If the reply comes first, the rest of the request is discarded, because most clients read only then. */
#include "base/min_max.h"
#include "gateway/etcd/transport/internal.h"

#include <ctype.h>
#include <llhttp.h>
#include <stdio.h>

/* llhttp has no limit on the headers, the trailers or the line before a chunk. */
enum { FRAMING_BYTES_MAX = 80 * 1024 };

/* A path, a header's name or its value. The ones that matter are short, so the rest is dropped. */
struct token {
    uint8_t data[PATH_BYTES_MAX];
    size_t size;
};

struct http1_session {
    llhttp_t parser;
    struct etcd_connection *connection;
    struct etcd_call *call; /* or NULL */
    struct token path, name, value;
    size_t framing_bytes; /* parsed since the last end of headers, body data or end of a request */
    uint32_t discarding_s;
    bool in_request, in_body, expects_continue, keeps_alive;
};

static int extend(struct token *token, const char *data, size_t size)
{
    size = min_of(size, sizeof(token->data) - token->size);
    memcpy(token->data + token->size, data, size);
    token->size += size;
    return 0;
}

static struct bytes take(struct token *token)
{
    struct bytes bytes = bytes_of(token->data, token->size);
    token->size = 0;
    return bytes;
}

static int on_header_end(llhttp_t *parser)
{
    struct http1_session *session = parser->data;
    if (session->name.size == 0) { /* llhttp 8 accepts that */
        llhttp_set_error_reason(parser, "a header has no name");
        return HPE_USER;
    }
    for (size_t i = 0; i < session->name.size; i++) {
        session->name.data[i] = (uint8_t)tolower(session->name.data[i]);
    }
    struct bytes name = take(&session->name);
    struct bytes value = take(&session->value);
    if (!session->in_body) { /* trailers are ignored */
        session->expects_continue |= is_text(name, "expect");
        etcd_request__add_header(session->call, name, value);
    }
    return 0;
}

static int on_begin(llhttp_t *parser)
{
    struct http1_session *session = parser->data;
    *session = (struct http1_session){.parser = *parser,
                                      .connection = session->connection,
                                      .call = etcd_call__create(session->connection),
                                      .framing_bytes = session->framing_bytes,
                                      .in_request = true};
    return 0;
}

static int on_path(llhttp_t *parser, const char *data, size_t size)
{
    struct http1_session *session = parser->data;
    return extend(&session->path, data, size);
}

static int on_name(llhttp_t *parser, const char *data, size_t size)
{
    struct http1_session *session = parser->data;
    return extend(&session->name, data, size);
}

static int on_value(llhttp_t *parser, const char *data, size_t size)
{
    struct http1_session *session = parser->data;
    return extend(&session->value, data, size);
}

static int on_headers_end(llhttp_t *parser)
{
    struct http1_session *session = parser->data;
    struct etcd_call *call = session->call;
    session->framing_bytes = 0;
    etcd_request__add_header(call, bytes_of_string(":path"), take(&session->path));
    etcd_request__add_header(call, bytes_of_string(":method"),
                             bytes_of_string(llhttp_method_name((llhttp_method_t)parser->method)));
    etcd_request__end_headers(call);
    bool is_modern = parser->http_major == 1 && parser->http_minor >= 1;
    call->reply.is_chunked =
        is_modern && call->route != NULL && call->route->method->streams_responses;
    session->keeps_alive = is_modern && llhttp_should_keep_alive(parser) != 0;
    session->in_body = true;
    parser->upgrade = 0; /* a server may ignore the offer */
    if (session->expects_continue && is_modern) {
        etcd_connection__write(session->connection,
                               bytes_of_string("HTTP/1.1 100 Continue\r\n\r\n"));
    }
    return 0;
}

static int on_body(llhttp_t *parser, const char *data, size_t size)
{
    struct http1_session *session = parser->data;
    session->framing_bytes = 0;
    if (session->call != NULL) {
        etcd_request__add_data(session->call, bytes_of(data, size));
    }
    return 0;
}

static int on_end(llhttp_t *parser)
{
    struct http1_session *session = parser->data;
    session->in_request = false;
    session->framing_bytes = 0;
    if (session->call == NULL) {
        return 0;
    }
    etcd_request__end(session->call);
    return HPE_PAUSED;
}

/* Sets *used to the number of bytes parsed. Returns what is wrong with them, or NULL. */
static const char *parse(struct http1_session *session, struct bytes bytes, size_t *used)
{
    const char *data = (const char *)bytes.data;
    for (*used = 0; *used < bytes.size;) {
        size_t size = min_of(bytes.size - *used, FRAMING_BYTES_MAX - session->framing_bytes);
        if (size == 0) {
            return "the headers exceed 80 KiB";
        }
        session->framing_bytes += size;
        llhttp_errno_t error = llhttp_execute(&session->parser, data + *used, size);
        if (error == HPE_PAUSED) {
            *used = (size_t)(llhttp_get_error_pos(&session->parser) - data);
            llhttp_resume(&session->parser);
            return NULL;
        }
        if (error != HPE_OK) {
            return llhttp_get_error_reason(&session->parser);
        }
        *used += size;
    }
    return NULL;
}

static size_t receive(struct etcd_connection *connection, struct bytes bytes)
{
    struct http1_session *session = connection->session;
    if (session->call != NULL &&
        (!session->in_request || session->call->request.window_bytes >= CALL_WINDOW_BYTES)) {
        return 0;
    }
    size_t used = 0;
    const char *fault = parse(session, bytes, &used);
    if (fault == NULL) {
        return used;
    }
    if (session->call != NULL ? !session->call->reply.has_sent_headers : !session->in_request) {
        etcd_connection__write(
            connection, bytes_of_string("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"));
        etcd_connection__write(connection, bytes_of_string(fault));
    }
    etcd_connection__reject(connection, fault);
    return bytes.size;
}

static void write_headers(struct etcd_call *call)
{
    struct http1_session *session = call->connection->session;
    struct call_reply *reply = &call->reply;
    if (reply->has_sent_headers) {
        return;
    }
    reply->has_sent_headers = true;
    session->keeps_alive &= call->connection->retirement == NULL;
    struct buf text = {0};
    buf_printf(&text, "HTTP/1.1 %d %s\r\nContent-Type: %s\r\n", reply->http_status,
               etcd_json__reason(reply->http_status), etcd_json__content_type(call));
    if (reply->is_chunked) {
        buf_printf(&text, "Transfer-Encoding: chunked\r\n");
    } else if (reply->announced_bytes > 0) {
        buf_printf(&text, "Content-Length: %zu\r\n", reply->announced_bytes);
    } else if (reply->is_complete) {
        buf_printf(&text, "Content-Length: %zu\r\n", etcd_reply__unsent_bytes(call));
    }
    buf_printf(&text, "%s\r\n", session->keeps_alive ? "" : "Connection: close\r\n");
    etcd_connection__write(call->connection, buf_view(&text));
    buf_deinit(&text);
    if (call->request.is_head) {
        byte_queue_deinit(&reply->output);
    }
}

static bool produce(struct etcd_connection *connection)
{
    struct http1_session *session = connection->session;
    struct etcd_call *call = session->call;
    if (call == NULL || !call->reply.has_sent_headers) {
        return false;
    }
    if (byte_queue_size(&connection->output) >= CONNECTION_WRITE_BYTES) {
        return true;
    }
    etcd_reply__write(call, min_of(etcd_reply__unsent_bytes(call), CONNECTION_WRITE_BYTES));
    bool has_more = etcd_reply__unsent_bytes(call) > 0;
    if (has_more || !call->reply.is_complete) {
        return has_more;
    }
    if (call->reply.is_chunked) {
        etcd_connection__write(connection, bytes_of_string("0\r\n\r\n"));
    }
    etcd_call__detach(call);
    session->call = NULL;
    if (!session->keeps_alive || connection->retirement != NULL) {
        etcd_connection__advance(connection, ETCD_CONNECTION_FLUSHING);
    }
    return byte_queue_size(&connection->input) > 0;
}

static void tick(struct etcd_connection *connection)
{
    struct http1_session *session = connection->session;
    if (session->call == NULL && session->in_request &&
        ++session->discarding_s > REQUEST_TIMEOUT_S) {
        etcd_connection__advance(connection, ETCD_CONNECTION_FLUSHING);
    }
}

static void drain(struct etcd_connection *connection)
{
    if (TAILQ_EMPTY(&connection->calls)) {
        bool is_idle = byte_queue_size(&connection->output) == 0;
        etcd_connection__advance(connection,
                                 is_idle ? ETCD_CONNECTION_CLOSED : ETCD_CONNECTION_FLUSHING);
    }
}

/* TCP controls the flow, because receive() leaves the input alone while the window is closed. */
static void open_window(struct etcd_call *call)
{
    (void)call;
}

static void reset(struct etcd_call *call)
{
    etcd_connection__advance(call->connection, ETCD_CONNECTION_CLOSED);
}

static void open_session(struct etcd_connection *connection)
{
    static const llhttp_settings_t callbacks = {
        .on_message_begin = on_begin,
        .on_url = on_path,
        .on_header_field = on_name,
        .on_header_value = on_value,
        .on_header_value_complete = on_header_end,
        .on_headers_complete = on_headers_end,
        .on_body = on_body,
        .on_message_complete = on_end,
    };
    struct http1_session *session = mem_calloc(1, sizeof(*session));
    llhttp_init(&session->parser, HTTP_REQUEST, &callbacks);
    session->parser.data = session;
    session->connection = connection;
    connection->session = session;
}

static void close_session(struct etcd_connection *connection)
{
    free(connection->session);
}

const struct http_protocol etcd_http1 = {
    .open = open_session,
    .close = close_session,
    .receive = receive,
    .produce = produce,
    .tick = tick,
    .drain = drain,
    .reply = write_headers,
    .open_window = open_window,
    .reset = reset,
};
