/* See connection.h. Events and the session's callbacks only move bytes and defer serve(), which
 * does everything else. A pipeline therefore costs one read and one write.
 *
 * A client that sends faster than its commands run is slowed down by not reading from it. But many
 * clients write a whole pipeline before they read. So while a client accepts no replies, the gateway
 * keeps reading, and stores the requests unparsed, up to the memory limits. */
#include "gateway/redis/server/connection.h"

#include "base/assert.h"
#include "base/containers/hash_table.h"
#include "base/limits/budget.h"
#include "base/limits/port_gate.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "gateway/common/process/log.h"
#include "gateway/redis/server/eviction.h"
#include "gateway/redis/server/options.h"

#include <event2/event.h>
#include <unistd.h>

enum {
    READ_BYTES = 64 * 1024,
    WRITE_BYTES_MAX = 1024 * 1024,
    SMALL_BUFFER_BYTES = 64 * 1024,    /* may wait for further replies */
    SUBMITTED_BYTES_MAX = 1024 * 1024, /* parsing pauses here */
    BACKLOG_BYTES_MAX = 128 * 1024,    /* reading pauses here */
    TURN_BYTES_MAX = 256 * 1024,       /* parsed before the other clients get a turn */
    TIGHT_BYTES_MAX = 4096,            /* replaces the first two of these while memory is short */
    STALL_TIMEOUT_MS = 60 * 1000,      /* of a TLS handshake, or of the final replies */
    PENDING_PER_ADDRESS_MAX = 1024,
    LINGER_MS = 1000,
    RECEIPT_POLL_MS = 2,
    HALF_CLOSE_MS = 250, /* a client that closes its side sooner may still read, as netcat does */
};

static struct hash_table connections; /* by ID */
static struct connection_totals totals;
static uint64_t last_id;
static bool draining;
static struct port_gate *gate;

/* ---- buffers ---- */

/* Follows an attempt to append `size` bytes to a queue. */
static void note_growth(struct redis_connection *connection, size_t size, bool was_allocated)
{
    if (was_allocated) {
        totals.buffer_bytes += size;
        eviction_enforce_limits(connection);
        loop_defer(&connection->task);
    } else {
        eviction_disconnect(connection, "system");
    }
}

static void queue_discard(struct byte_queue *queue)
{
    totals.buffer_bytes -= byte_queue_size(queue);
    byte_queue_deinit(queue);
}

static void queue_consume(struct byte_queue *queue, size_t size)
{
    totals.buffer_bytes -= size;
    byte_queue_consume(queue, size);
}

/* ---- closing ---- */

static void advance(struct redis_connection *connection, enum connection_state state)
{
    if (connection->state < state) {
        connection->state = state;
        connection->active_ms = loop_monotonic_ms();
        connection->discarded_input |= byte_queue_size(&connection->input) > 0;
        queue_discard(&connection->input);
        loop_defer(&connection->task);
    }
}

void connection_kill(struct redis_connection *connection)
{
    if (connection->session != NULL) {
        connection->session->quit = true;
    }
    queue_discard(&connection->output);
    advance(connection, CONNECTION_CLOSED);
    charge_release(&connection->charge);
}

static void close_session(struct redis_connection *connection)
{
    if (connection->session->store != NULL) { /* otherwise it counts until it is closed */
        port_gate_remove(gate, connection->socket.fd);
    }
    parser_deinit(&connection->parser);
    session_close(connection->session);
    connection->session = NULL;
    login_release(connection->login);
    connection->login = NULL;
    totals.clients--;
}

static void destroy(struct redis_connection *connection)
{
    hash_table_remove(&connections, connection->id, connection);
    event_free(connection->readable);
    event_free(connection->writable);
    event_free(connection->next_turn);
    receipts_close(&connection->receipts, &connection->socket);
    port_gate_remove(gate, connection->socket.fd);
    client_socket_close(&connection->socket);
    queue_discard(&connection->output);
    charge_release(&connection->charge);
    free(connection->labels.name);
    free(connection->labels.library);
    free(connection->labels.library_version);
    free(connection);
}

/* ---- memory limits ---- */

size_t connection_memory_bytes(const struct redis_connection *connection)
{
    const struct session *session = connection->session;
    return byte_queue_size(&connection->input) + byte_queue_size(&connection->output) +
           (session != NULL ? session->queued_bytes + session_multi_bytes(session) : 0);
}

static bool admit_request(void *context, size_t size)
{
    const struct redis_connection *connection = context;
    return session_reserve(connection->session, size);
}

/* A large request that does not fit is skipped, so that its client gets an error and stays connected. */
static void store_input(struct redis_connection *connection, struct bytes bytes)
{
    bool is_one_request = !connection->backlogged && parser_may_skip(&connection->parser);
    size_t cost = eviction_cost_of(connection, bytes.size);
    if (is_one_request && !accounting_set(&connection->charge, cost)) {
        parser_skip(&connection->parser);
    } else if (!eviction_charge(connection, bytes.size)) {
        return;
    }
    note_growth(connection, bytes.size, byte_queue_append(&connection->input, bytes));
}

/* Spare capacity is no reason to disconnect a client. */
static void update_charge(struct redis_connection *connection, bool frees_spare)
{
    if (frees_spare && byte_queue_size(&connection->input) == 0) {
        queue_discard(&connection->input);
    }
    if (frees_spare && byte_queue_size(&connection->output) == 0) {
        queue_discard(&connection->output);
    }
    (void)eviction_charge(connection, 0);
}

/* ---- the session's transport ---- */

static void transport_send(void *context, struct bytes bytes)
{
    struct redis_connection *connection = context;
    if (connection->state < CONNECTION_FLUSHING && eviction_charge(connection, bytes.size)) {
        note_growth(connection, bytes.size, byte_queue_append(&connection->output, bytes));
    }
}

static void transport_send_buffer(void *context, struct buf *buffer)
{
    struct redis_connection *connection = context;
    size_t size = buffer->size;
    if (connection->state < CONNECTION_FLUSHING && eviction_charge(connection, size)) {
        note_growth(connection, size, byte_queue_move(&connection->output, buffer));
    }
}

static void transport_send_popped(void *context, struct bytes bytes, struct popped *popped)
{
    struct redis_connection *connection = context;
    if (connection->state >= CONNECTION_FLUSHING) {
        popped_put_back(popped);
        return;
    }
    (void)receipts_poll(&connection->receipts, &connection->socket);
    receipts_add(&connection->receipts, popped, byte_queue_size(&connection->output) + bytes.size);
    transport_send(connection, bytes);
}

static size_t transport_unsent_bytes(void *context)
{
    const struct redis_connection *connection = context;
    return byte_queue_size(&connection->output);
}

static void transport_close(void *context, bool flush)
{
    advance(context, flush ? CONNECTION_FLUSHING : CONNECTION_CLOSED);
}

static void transport_progress(void *context)
{
    struct redis_connection *connection = context;
    loop_defer(&connection->task);
}

static const char *transport_peer(const void *context)
{
    const struct redis_connection *connection = context;
    return connection->socket.peer;
}

static const char *transport_name(const void *context)
{
    const struct redis_connection *connection = context;
    return connection->labels.name != NULL ? connection->labels.name : "";
}

static struct session *transport_find_client(uint64_t client_id)
{
    const struct redis_connection *connection = connections_find(client_id);
    return connection != NULL && connection->state < CONNECTION_FLUSHING ? connection->session
                                                                         : NULL;
}

static const struct session_transport transport = {
    .send = transport_send,
    .send_buffer = transport_send_buffer,
    .send_popped = transport_send_popped,
    .unsent_bytes = transport_unsent_bytes,
    .close = transport_close,
    .progress = transport_progress,
    .peer = transport_peer,
    .name = transport_name,
    .find_client = transport_find_client,
};

/* ---- serving ---- */

static bool may_submit(const struct redis_connection *connection)
{
    const struct session *session = connection->session;
    if (connection->parsed_bytes >= TURN_BYTES_MAX) {
        return false;
    }
    if (connection->parser.progress.skips) {
        return true;
    }
    if (connection->tight && session->queued_bytes >= TIGHT_BYTES_MAX) {
        return false;
    }
    /* The outcome of a pending AUTH decides which limits apply to the next request. */
    return session->store == NULL ? session->queued_bytes == 0
                                  : session->queued_bytes < SUBMITTED_BYTES_MAX;
}

static void submit_requests(struct redis_connection *connection)
{
    connection->parser.authenticated = connection->session->store != NULL;
    struct bytes input = byte_queue_view(&connection->input);
    connection->tight = connection->charge.amount + connection->session->queued_bytes >
                            2 * (size_t)TIGHT_BYTES_MAX &&
                        accounting_is_tight(connection->charge.account);
    enum parser_status status = PARSER_EMPTY;
    while ((status == PARSER_REQUEST || status == PARSER_EMPTY) && may_submit(connection)) {
        struct request *request = NULL;
        size_t before = input.size;
        status = parser_next(&connection->parser, &input, &request);
        connection->parsed_bytes +=
            connection->parser.paused ? TURN_BYTES_MAX : before - input.size;
        if (status == PARSER_REQUEST) {
            session_submit(connection->session, request);
        }
    }
    queue_consume(&connection->input, byte_queue_size(&connection->input) - input.size);
    connection->backlogged =
        (status != PARSER_INCOMPLETE || connection->parser.paused) && input.size > 0;
    if (status == PARSER_HTTP) {
        LOG_WARN_LIMITED("redis.http_refused", "peer=%s", connection->socket.peer);
        totals.protocol_errors++;
        connection_kill(connection);
    } else if (status == PARSER_ERROR) {
        totals.protocol_errors++;
        advance(connection, CONNECTION_FINISHING);
    } else if (connection->socket.ended && !connection->backlogged) {
        advance(connection, CONNECTION_FINISHING);
    }
}

static bool is_waiting(const struct session *session)
{
    return session != NULL && (session->is_paused || session_is_blocked(session));
}

static void finish_requests(struct redis_connection *connection)
{
    if (connection->state == CONNECTION_FINISHING && connection->session->queued_bytes == 0) {
        if (connection->parser.error[0] != '\0') {
            char line[sizeof(connection->parser.error) + 32];
            snprintf(line, sizeof(line), "-ERR Protocol error: %s\r\n", connection->parser.error);
            transport_send(connection, bytes_of_string(line));
        }
        advance(connection, CONNECTION_FLUSHING);
    } else if ((connection->socket.ended || draining) && is_waiting(connection->session)) {
        /* The client may be gone, so nothing should be popped for it. */
        advance(connection, CONNECTION_FLUSHING);
    }
}

/* More replies of the same pipeline may be ready before the next turn, and can share the write. */
static bool postpones_write(const struct redis_connection *connection)
{
    size_t size = byte_queue_size(&connection->output);
    return size > 0 && size < SMALL_BUFFER_BYTES && !connection->socket.full &&
           connection->state == CONNECTION_OPEN && connection->session != NULL &&
           connection->session->queued_bytes > 0;
}

static void write_replies(struct redis_connection *connection)
{
    struct bytes unsent = byte_queue_view(&connection->output);
    if (unsent.size == 0 || connection->socket.full || connection->state == CONNECTION_CLOSED) {
        return;
    }
    unsent.size = min_of(unsent.size, WRITE_BYTES_MAX);
    uint64_t wire_offset = connection->socket.wire_bytes;
    size_t size = client_socket_write(&connection->socket, unsent);
    if (size == 0) {
        return;
    }
    size_t queued_bytes = byte_queue_size(&connection->output);
    /* An event continues with the rest, after the other clients. */
    connection->socket.full |= size < queued_bytes;
    queue_consume(&connection->output, size);
    receipts_note_write(&connection->receipts, size, wire_offset);
    totals.sent_bytes += size;
    connection->active_ms = loop_monotonic_ms();
    if (connection->state < CONNECTION_FLUSHING && queued_bytes >= SESSION_TIGHT_UNSENT_BYTES_MAX) {
        session_resume(connection->session);
    }
}

static bool should_read(const struct redis_connection *connection)
{
    if (connection->socket.ended || connection->socket.read_needs_write) {
        return false;
    }
    size_t backlog_bytes_max = connection->tight ? TIGHT_BYTES_MAX : BACKLOG_BYTES_MAX;
    /* Only reading reveals that a blocked client has disconnected. */
    return !connection->backlogged || byte_queue_size(&connection->input) < backlog_bytes_max ||
           connection->socket.full || is_waiting(connection->session);
}

static void update_events(struct redis_connection *connection)
{
    int error = 0;
    if (connection->reading != should_read(connection)) {
        connection->reading = !connection->reading;
        error |= connection->reading ? event_add(connection->readable, NULL)
                                     : event_del(connection->readable);
    }
    if (connection->socket.full || connection->socket.read_needs_write) {
        error |= event_add(connection->writable, NULL);
    }
    if (connection->parsed_bytes >= TURN_BYTES_MAX || postpones_write(connection) ||
        (connection->reading && connection->socket.has_buffered)) {
        error |= event_add(connection->next_turn, &(struct timeval){0});
    } else if (connection->state == CONNECTION_LINGERING && connection->receipts.open.count > 0) {
        struct timeval delay = loop_timeval(RECEIPT_POLL_MS);
        error |= event_add(connection->next_turn, &delay);
    } else if (connection->socket.is_delayed) {
        uint64_t resume_ms = connection->socket.resume_ms;
        struct timeval delay = loop_timeval(resume_ms + 1 - min_of(resume_ms, loop_monotonic_ms()));
        error |= event_add(connection->next_turn, &delay);
    }
    if (error != 0) {
        connection_kill(connection);
    }
}

static bool is_done(struct redis_connection *connection)
{
    bool may_send_more = !connection->socket.ended && (!draining || connection->discarded_input);
    return connection->socket.failed ||
           (connection->state == CONNECTION_LINGERING && !may_send_more &&
            !receipts_poll(&connection->receipts, &connection->socket));
}

static void serve(void *context)
{
    struct redis_connection *connection = context;
    if (connection->state == CONNECTION_OPEN) {
        submit_requests(connection);
    }
    if (connection->state < CONNECTION_FLUSHING) {
        finish_requests(connection);
    }
    if (!postpones_write(connection)) {
        write_replies(connection);
    }
    if (connection->state == CONNECTION_FLUSHING && byte_queue_size(&connection->output) == 0) {
        client_socket_shutdown(&connection->socket);
        advance(connection, CONNECTION_LINGERING);
    }
    update_charge(connection, connection->tight);
    if (is_done(connection)) {
        advance(connection, CONNECTION_CLOSED);
    }
    if (connection->state >= CONNECTION_FLUSHING && connection->session != NULL) {
        close_session(connection);
    }
    if (connection->state != CONNECTION_CLOSED) {
        update_events(connection);
    } else if (!connection->task.queued) {
        destroy(connection);
    }
}

static void read_requests(struct redis_connection *connection)
{
    static uint8_t data[READ_BYTES];
    size_t size = client_socket_read(&connection->socket, data, sizeof(data));
    totals.received_bytes += size;
    if (size > 0 && connection->state == CONNECTION_OPEN) {
        connection->active_ms = loop_monotonic_ms();
        store_input(connection, bytes_of(data, size));
    } else if (size > 0) {
        connection->discarded_input = true;
    } else if (connection->socket.ended && connection->session != NULL) {
        connection->session->gave_up = loop_monotonic_ms() - connection->active_ms >= HALF_CLOSE_MS;
        connection->session->input_ended = true;
    }
}

static void on_event(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    struct redis_connection *connection = context;
    if ((events & EV_WRITE) != 0) {
        connection->socket.full = false;
    }
    if ((events & EV_READ) != 0 || connection->socket.read_needs_write ||
        connection->socket.is_delayed || (connection->reading && connection->socket.has_buffered)) {
        read_requests(connection);
    }
    write_replies(connection);
    connection->parsed_bytes = 0;
    loop_defer(&connection->task);
}

static struct event *create_event(struct redis_connection *connection, int fd, short events)
{
    struct event *event = event_new(loop_base(), fd, events, on_event, connection);
    ASSERT(event != NULL);
    return event;
}

static struct redis_connection *create(int fd)
{
    const struct gateway_options *options = gateway_options();
    struct redis_connection *connection = mem_calloc(1, sizeof(*connection));
    connection->id = ++last_id;
    connection->opened_ms = loop_monotonic_ms();
    connection->active_ms = connection->opened_ms;
    connection->parser.request_bytes_max = redis_options()->client_bytes_max;
    connection->parser.turn_bytes_max = SUBMITTED_BYTES_MAX;
    connection->parser.admit = admit_request;
    connection->parser.context = connection;
    connection->charge = accounting_charge_of(login_store(NULL));
    connection->task = (struct loop_task){.run = serve, .context = connection};
    connection->readable = create_event(connection, fd, EV_READ | EV_PERSIST);
    connection->writable = create_event(connection, fd, EV_WRITE);
    connection->next_turn = create_event(connection, -1, 0);
    client_socket_open(&connection->socket, fd, options->listen_tls.key != NULL);
    hash_table_add(&connections, connection->id, connection);
    loop_defer(&connection->task);
    return connection;
}

static bool passes_gate(int fd)
{
    if (login_store(NULL) != NULL) {
        return port_gate_admit(gate, fd, peer_account(peer_of_socket(fd)));
    }
    port_gate_add(gate, fd);
    return true;
}

static void count_rejection(void)
{
    totals.rejected++;
    LOG_WARN_LIMITED("redis.too_many_clients", "max_clients=%zu", (size_t)totals.clients_max);
}

/* Moves the connection to its user's account. It must not displace that user's other clients. */
static void admit_connection(struct redis_connection *connection)
{
    charge_release(&connection->charge);
    connection->charge = accounting_charge_of(connection->session->store);
    if (!accounting_set(&connection->charge, eviction_cost_of(connection, 0))) {
        transport_send(connection, bytes_of_string("-" ERROR_NO_MEMORY "\r\n"));
        connection->session->quit = true;
        advance(connection, CONNECTION_FLUSHING);
    }
}

void connection_accept(int fd)
{
    if (passes_gate(fd)) {
        struct redis_connection *connection = create(fd);
        connection->session = session_open(&transport, connection, login_store(NULL));
        connection->socket.needs_no_login = login_store(NULL) != NULL;
        totals.clients++;
        totals.accepted++;
        admit_connection(connection);
        return;
    }
    count_rejection();
    if (connections_count() >= totals.clients + CONNECTIONS_CLOSING_MAX) {
        close(fd);
        return;
    }
    struct redis_connection *connection = create(fd);
    transport_send(connection, bytes_of_string("-ERR max number of clients reached\r\n"));
    advance(connection, CONNECTION_FLUSHING);
}

const char *connection_log_in(struct session *session, struct bytes user, struct bytes token,
                              struct login **out)
{
    struct redis_connection *connection = session->connection;
    const struct login_origin origin = {
        .address = connection != NULL ? peer_account(peer_of_socket(connection->socket.fd)) : 0,
        .has_failed = connection == NULL || connection->login_failed};
    const char *error = login_acquire(origin, user, token, out);
    connection = session->connection; /* it may have closed meanwhile */
    if (connection == NULL) {
        return error;
    }
    connection->login_failed = error != NULL;
    if (error == NULL && !port_gate_admit(gate, connection->socket.fd,
                                          account_of_user(bytes_of_string(login_user(*out))))) {
        login_release(*out);
        count_rejection();
        return "ERR max number of clients reached";
    }
    return error;
}

void connection_set_login(struct redis_connection *connection, struct login *login)
{
    session_set_store(connection->session, login_store(login));
    login_release(connection->login);
    connection->login = login;
    admit_connection(connection);
    connection->session->user =
        login != NULL ? account_of_user(bytes_of_string(login_user(login))) : 0;
}

/* ---- all connections ---- */

bool connections_init(uint64_t clients_max)
{
    /* Behind a load balancer, an ID from another gateway must not name a client of this one. JavaScript
     * has integers of 53 bits. */
    last_id = rng_seed_from_system() >> 12;
    totals.clients_max = clients_max;
    /* Pending connections, at 64 KiB for a TLS handshake, leave half of the memory to users. */
    uint64_t affordable = budget_limit(budget_client_memory()) / 256 / 1024;
    const struct port_gate_options options = {
        .name = "redis",
        .deadline_ns = UINT64_MAX / 4, /* never: a pool may send AUTH only at the first use */
        .pending_per_address_max = (uint32_t)min_of(affordable, PENDING_PER_ADDRESS_MAX)};
    if (port_gate_create(&options, &gate) != 0) {
        return false;
    }
    port_gate_set_slots(gate, clients_max);
    return true;
}

static bool has_timed_out(const struct redis_connection *connection)
{
    uint64_t idle_ms = loop_monotonic_ms() - connection->active_ms;
    if (connection->state == CONNECTION_LINGERING) {
        return idle_ms >= LINGER_MS;
    }
    return idle_ms >= STALL_TIMEOUT_MS && (connection->state == CONNECTION_FLUSHING ||
                                           client_socket_is_handshaking(&connection->socket));
}

void connections_tick(void)
{
    for (size_t i = 0; i < connections_count(); i++) {
        struct redis_connection *connection = connections_at(i);
        (void)receipts_poll(&connection->receipts, &connection->socket);
        if (has_timed_out(connection) || login_is_revoked(connection->login)) {
            connection_kill(connection);
        } else {
            update_charge(connection, true);
        }
    }
}

void connections_drain(void)
{
    draining = true;
    for (size_t i = 0; i < connections_count(); i++) {
        advance(connections_at(i), CONNECTION_FINISHING);
    }
}

struct connection_totals connections_totals(void)
{
    totals.evicted = eviction_count();
    return totals;
}

size_t connections_count(void)
{
    return hash_table_count(&connections);
}

struct redis_connection *connections_at(size_t index)
{
    return hash_table_at(&connections, index);
}

static bool has_id(const void *connection, const void *id)
{
    return ((const struct redis_connection *)connection)->id == *(const uint64_t *)id;
}

struct redis_connection *connections_find(uint64_t id)
{
    return hash_table_find(&connections, id, has_id, &id);
}
