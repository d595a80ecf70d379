/* Moves bytes between a socket and its HTTP session. A connection reads and writes at most once in
 * each iteration of the loop, so the replies of an iteration share a write. */
#include "base/assert.h"
#include "base/limits/peer.h"
#include "base/min_max.h"
#include "gateway/common/process/log.h"
#include "gateway/etcd/transport/internal.h"

#include <event2/event.h>

enum {
    READ_BYTES = 128 * 1024,
    STATE_BYTES = 8 * 1024,
    LOGIN_BYTES = 1024,
    LINGER_S = 2,
    STALL_S = 60,
    TIGHT_STALL_S = 3, /* while the account lacks memory */
};

METRIC(etcd_received_bytes, COUNTER, "bytes received from etcd clients")
METRIC(etcd_sent_bytes, COUNTER, "bytes sent to etcd clients")
METRIC(etcd_protocol_errors_count, COUNTER, "clients disconnected for malformed input or a flood")

void etcd_connection__advance(struct etcd_connection *connection, enum etcd_connection_state state)
{
    if (connection->state < state) {
        connection->state = state;
        connection->stalled_s = 0;
        loop_defer(&connection->task);
    }
}

void etcd_connection__reject(struct etcd_connection *connection, const char *why)
{
    if (connection->state == ETCD_CONNECTION_OPEN) {
        metric_add(&etcd_protocol_errors_count, 1);
        LOG_WARN_LIMITED("etcd.protocol_error", "peer=%s why=\"%s\"", connection->socket.peer, why);
        etcd_connection__advance(connection, ETCD_CONNECTION_FLUSHING);
    }
}

void etcd_connection__retire(struct etcd_connection *connection, const char *why)
{
    if (connection->retirement == NULL) {
        connection->retirement = why;
        loop_defer(&connection->task);
    }
}

void etcd_connection__write(struct etcd_connection *connection, struct bytes bytes)
{
    connection->socket.failed |= !byte_queue_append(&connection->output, bytes);
}

static void update_charge(struct etcd_connection *connection)
{
    charge_overdraw(&connection->charge, STATE_BYTES + connection->session_bytes +
                                             connection->logins.count * LOGIN_BYTES +
                                             client_socket_memory_bytes(&connection->socket) +
                                             byte_queue_resident_bytes(&connection->input) +
                                             byte_queue_resident_bytes(&connection->output));
}

/* The first bytes decide, so a client may use HTTP/2 without TLS or ALPN. */
static void parse_stored_input(struct etcd_connection *connection)
{
    const struct bytes preface = bytes_of_string("PRI ");
    struct bytes input = byte_queue_view(&connection->input);
    if (connection->protocol == NULL && input.size >= preface.size) {
        connection->protocol = bytes_has_prefix(input, preface) ? &etcd_http2 : &etcd_http1;
        connection->protocol->open(connection);
        etcd_login__advance(etcd_login__find(connection, BYTES_EMPTY));
    }
    if (connection->protocol != NULL && input.size > 0) {
        byte_queue_consume(&connection->input, connection->protocol->receive(connection, input));
    }
}

static void read_input(struct etcd_connection *connection)
{
    static uint8_t data[READ_BYTES];
    size_t size = client_socket_read(&connection->socket, data, sizeof(data));
    if (size == 0 || connection->state != ETCD_CONNECTION_OPEN) {
        return;
    }
    metric_add(&etcd_received_bytes, size);
    size_t used = 0;
    if (connection->protocol != NULL && byte_queue_size(&connection->input) == 0) {
        used = connection->protocol->receive(connection, bytes_of(data, size));
    }
    connection->socket.failed |=
        !byte_queue_append(&connection->input, bytes_of(data + used, size - used));
}

/* True: it needs another turn. */
static bool write_output(struct etcd_connection *connection)
{
    if (connection->socket.full || connection->protocol == NULL) {
        return false;
    }
    if (connection->write_turn == loop_poll_count()) {
        return true;
    }
    bool has_more =
        connection->state == ETCD_CONNECTION_OPEN && connection->protocol->produce(connection);
    struct bytes unsent = byte_queue_view(&connection->output);
    if (unsent.size == 0) {
        return has_more;
    }
    size_t size = client_socket_write(&connection->socket, unsent);
    metric_add(&etcd_sent_bytes, size);
    connection->write_turn = loop_poll_count();
    connection->stalled_s = size > 0 ? 0 : connection->stalled_s;
    byte_queue_consume(&connection->output, size);
    return has_more && !connection->socket.full;
}

static void update_events(struct etcd_connection *connection, bool needs_turn)
{
    const struct client_socket *socket = &connection->socket;
    bool should_read =
        !socket->read_needs_write && byte_queue_size(&connection->input) < READ_BYTES;
    int error = 0;
    if (connection->is_reading != should_read) {
        connection->is_reading = should_read;
        error |=
            should_read ? event_add(connection->readable, NULL) : event_del(connection->readable);
    }
    if (socket->full || socket->read_needs_write) {
        error |= event_add(connection->writable, NULL);
    }
    if (needs_turn || connection->has_postponed_calls || (should_read && socket->has_buffered)) {
        error |= event_add(connection->next_turn, &(struct timeval){0});
    } else if (socket->is_delayed) {
        struct timeval delay =
            loop_timeval(socket->resume_ms + 1 - min_of(socket->resume_ms, loop_monotonic_ms()));
        error |= event_add(connection->next_turn, &delay);
    }
    if (error != 0) {
        etcd_connection__advance(connection, ETCD_CONNECTION_CLOSED);
    }
}

static void close_session(struct etcd_connection *connection)
{
    if (connection->session != NULL) {
        connection->protocol->close(connection);
        connection->session = NULL;
    }
    while (!TAILQ_EMPTY(&connection->calls)) {
        etcd_call__detach(TAILQ_FIRST(&connection->calls));
    }
    byte_queue_deinit(&connection->input);
}

/* The socket closes at once, but the structure outlives a login in progress. */
static void destroy(struct etcd_connection *connection)
{
    if (connection->readable != NULL) {
        event_free(connection->readable);
        event_free(connection->writable);
        event_free(connection->next_turn);
        connection->readable = NULL;
        etcd_server__forget(connection);
        client_socket_close(&connection->socket);
        byte_queue_deinit(&connection->output);
    }
    if (!etcd_logins__clear(connection) || connection->task.queued) {
        return;
    }
    charge_release(&connection->charge);
    free(connection);
}

static void drain(struct etcd_connection *connection)
{
    connection->is_draining = true;
    if (connection->protocol == NULL) {
        etcd_connection__advance(connection, ETCD_CONNECTION_CLOSED);
    } else {
        etcd_connection__tick(connection); /* ends its streams */
        connection->protocol->drain(connection);
    }
}

static void serve(void *context)
{
    struct etcd_connection *connection = context;
    if (connection->state == ETCD_CONNECTION_OPEN) {
        parse_stored_input(connection);
    }
    if (connection->state == ETCD_CONNECTION_OPEN && connection->retirement != NULL &&
        !connection->is_draining) {
        drain(connection);
    }
    bool needs_turn = connection->state < ETCD_CONNECTION_LINGERING && write_output(connection);
    if (connection->state == ETCD_CONNECTION_FLUSHING &&
        byte_queue_size(&connection->output) == 0) {
        client_socket_shutdown(&connection->socket);
        etcd_connection__advance(connection, ETCD_CONNECTION_LINGERING);
    }
    if (connection->socket.failed || connection->socket.ended) {
        etcd_connection__advance(connection, ETCD_CONNECTION_CLOSED);
    }
    if (connection->state != ETCD_CONNECTION_OPEN) {
        close_session(connection);
    }
    if (connection->state == ETCD_CONNECTION_CLOSED) {
        destroy(connection);
    } else {
        update_charge(connection);
        update_events(connection, needs_turn);
    }
}

/* The first call moves to the end, so that a busy stream cannot take every turn. */
static void resume_calls(struct etcd_connection *connection)
{
    connection->has_postponed_calls = false;
    struct etcd_call *first = NULL;
    for (struct etcd_call *at = TAILQ_FIRST(&connection->calls); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        if (at->is_postponed) {
            at->is_postponed = false;
            loop_defer(&at->task);
            first = first != NULL ? first : at;
        }
    }
    if (first != NULL) {
        TAILQ_REMOVE(&connection->calls, first, link);
        TAILQ_INSERT_TAIL(&connection->calls, first, link);
    }
}

static void on_event(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    struct etcd_connection *connection = context;
    struct client_socket *socket = &connection->socket;
    if ((events & EV_WRITE) != 0) {
        socket->full = false;
    }
    if (connection->has_postponed_calls) {
        resume_calls(connection);
    }
    if ((events & EV_READ) != 0 || socket->read_needs_write || socket->is_delayed ||
        (connection->is_reading && socket->has_buffered)) {
        read_input(connection);
    }
    loop_defer(&connection->task);
}

static struct event *create_event(struct etcd_connection *connection, int fd, short events)
{
    struct event *event = event_new(loop_base(), fd, events, on_event, connection);
    ASSERT(event != NULL);
    return event;
}

struct etcd_connection *etcd_connection__create(int fd)
{
    struct etcd_connection *connection = mem_calloc(1, sizeof(*connection));
    TAILQ_INIT(&connection->calls);
    connection->charge = (struct charge){.budget = budget_client_memory(),
                                         .account = peer_account(peer_of_socket(fd))};
    connection->task = (struct loop_task){.run = serve, .context = connection};
    connection->readable = create_event(connection, fd, EV_READ | EV_PERSIST);
    connection->writable = create_event(connection, fd, EV_WRITE);
    connection->next_turn = create_event(connection, -1, 0);
    client_socket_open(&connection->socket, fd, gateway_options()->listen_tls.key != NULL);
    loop_defer(&connection->task);
    return connection;
}

bool etcd_connection__has_stalled(const struct etcd_connection *connection, uint32_t stalled_s,
                                  bool is_stream)
{
    return (stalled_s > STALL_S && !is_stream) ||
           (stalled_s > TIGHT_STALL_S && accounting_is_tight(connection->charge.account));
}

void etcd_connection__tick(struct etcd_connection *connection)
{
    bool is_open = connection->state == ETCD_CONNECTION_OPEN;
    connection->stalled_s += connection->socket.full || !is_open;
    if ((connection->state == ETCD_CONNECTION_LINGERING && connection->stalled_s >= LINGER_S) ||
        etcd_connection__has_stalled(connection, connection->stalled_s, is_open)) {
        etcd_connection__advance(connection, ETCD_CONNECTION_CLOSED);
        return;
    }
    if (!is_open || connection->protocol == NULL) {
        return;
    }
    etcd_logins__tick(connection);
    struct etcd_call *next = NULL;
    for (struct etcd_call *call = TAILQ_FIRST(&connection->calls); call != NULL; call = next) {
        next = TAILQ_NEXT(call, link);
        etcd_call__tick(call);
    }
    connection->protocol->tick(connection);
    if (byte_queue_size(&connection->input) + byte_queue_size(&connection->output) == 0) {
        byte_queue_deinit(&connection->input);
        byte_queue_deinit(&connection->output);
        update_charge(connection);
    }
}
