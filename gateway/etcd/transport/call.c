/* The life of a call; see call.h. It is freed when both its connection and its handler are done. */
#include "base/assert.h"
#include "base/clock.h"
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/transport/internal.h"

#include <event2/event.h>
#include <stdarg.h>
#include <stdio.h>

enum {
    STATE_BYTES = 2048,
    CHARGE_STEP_BYTES = 8192, /* so most calls change their charge only twice */
    TURN_NS = 2 * 1000 * 1000,
    UNSENT_BYTES_MAX = 4 * 1024 * 1024, /* a stream's requests wait from here on */
    DEADLINE_SLACK_MS = 20, /* lets the client's own timer fire first, as clients expect */
};

METRIC(etcd_unread_replies_count, COUNTER, "calls aborted because the client did not read")

uint64_t etcd_call__cost(const struct etcd_call *call, size_t more)
{
    const struct call_request *request = &call->request;
    const struct call_reply *reply = &call->reply;
    size_t size = STATE_BYTES + more + byte_queue_resident_bytes(&request->input) +
                  request->parsed.arena.bytes + request->copy.capacity + reply->converting_bytes +
                  byte_queue_resident_bytes(&reply->output) +
                  byte_queue_resident_bytes(&reply->unconverted);
    return (size / CHARGE_STEP_BYTES + 1) * CHARGE_STEP_BYTES;
}

void etcd_call__finish(struct etcd_call *call, struct etcd_status status)
{
    loop_defer(&call->task);
    if (!call->is_finished) {
        ASSERT(status.code >= 0 && status.code < STATUS_CODE_COUNT);
        call->is_finished = true;
        call->reply.code = status.code;
        call->reply.message = status.code != 0 ? mem_strdup(status.message) : NULL;
    }
}

void etcd_call__fail(struct etcd_call *call, int code, const char *format, ...)
{
    char message[512];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof(message), format, arguments);
    va_end(arguments);
    etcd_call__finish(call, (struct etcd_status){code, message});
}

void etcd_call__detach(struct etcd_call *call)
{
    TAILQ_REMOVE(&call->connection->calls, call, link);
    call->connection = NULL;
    call->reply.sent_bytes = 0;
    byte_queue_deinit(&call->reply.output);
    byte_queue_deinit(&call->reply.unconverted);
    etcd_call__finish(call, (struct etcd_status){GRPC_STATUS_CANCELLED, "context canceled"});
}

static void destroy(struct etcd_call *call)
{
    if (call->route != NULL) {
        call->route->open_count--;
        call->route->ended_counts[call->reply.code]++;
        metric_times_add(&call->route->seconds, clock_now_ns(clock_system()) - call->begun_ns, 1);
    }
    if (call->deadline != NULL) {
        event_free(call->deadline);
    }
    charge_release(&call->charge);
    etcd_keyspace_unref(call->keyspace);
    free(call->reply.message);
    free(call);
}

static bool wants_request(const struct etcd_call *call)
{
    return call->route != NULL && !call->is_finished && !call->is_paused &&
           !call->request.is_parsing && call->connection->state == ETCD_CONNECTION_OPEN &&
           (!call->is_started ||
            (call->route->method->streams_requests && byte_queue_size(&call->request.input) > 0 &&
             etcd_reply__unsent_bytes(call) < UNSENT_BYTES_MAX));
}

/* False: the connection has had its share of this iteration, and resumes the call in the next. */
static bool takes_turn(struct etcd_call *call)
{
    struct etcd_connection *connection = call->connection;
    if (connection->turn != loop_poll_count()) {
        connection->turn = loop_poll_count();
        connection->turn_ns = 0;
    }
    call->is_postponed = connection->turn_ns >= TURN_NS;
    if (call->is_postponed) {
        connection->has_postponed_calls = true;
        loop_defer(&connection->task);
    }
    return !call->is_postponed;
}

static void deliver_requests(struct etcd_call *call)
{
    struct etcd_connection *connection = call->connection;
    bool is_starved = false;
    while (!is_starved && wants_request(call) && takes_turn(call) && etcd_admission__check(call)) {
        uint64_t begun_ns = clock_now_ns(clock_system());
        const void *request = etcd_request__next(call);
        is_starved = request == NULL;
        if (request != NULL) {
            call->is_started = true;
            call->is_owned = true;
            call->route->method->handle(call, request);
            if (call->route->method->streams_requests) {
                etcd_request__release(call);
            }
        }
        connection->turn_ns += clock_now_ns(clock_system()) - begun_ns;
    }
    if (call->request.window_bytes > 0 && connection->state == ETCD_CONNECTION_OPEN &&
        (is_starved || byte_queue_size(&call->request.input) == 0)) {
        connection->protocol->open_window(call);
        call->request.window_bytes = 0;
        loop_defer(&connection->task);
    }
}

/* The handler may end the call in any of these callbacks. */
static void report_events(struct etcd_call *call)
{
    if (!call->is_finished && call->route->method->streams_requests && call->request.has_ended &&
        byte_queue_size(&call->request.input) == 0 && !call->has_reported_end) {
        call->has_reported_end = true;
        call->on_event(call->context, ETCD_CALL_HALF_CLOSED);
    }
    if (!call->is_finished && call->reply.was_full && !etcd_call_is_full(call)) {
        call->reply.was_full = false;
        call->on_event(call->context, ETCD_CALL_WRITABLE);
    }
    if (call->is_finished && call->is_owned && !call->has_reported_cancel) {
        call->has_reported_cancel = true;
        call->on_event(call->context, ETCD_CALL_CANCELED);
    }
}

static void step(void *context)
{
    struct etcd_call *call = context;
    if (!call->is_finished) {
        deliver_requests(call);
    }
    if (call->is_owned && call->on_event != NULL) {
        report_events(call);
    }
    bool is_borrowed = call->is_owned || call->request.is_parsing;
    if (call->is_finished && !is_borrowed) {
        etcd_request__release(call);
        byte_queue_deinit(&call->request.input);
    }
    if (call->connection != NULL) {
        etcd_reply__update(call);
    } else if (!is_borrowed && !call->task.queued && call->reply.converting_bytes == 0) {
        destroy(call);
        return;
    }
    charge_overdraw(&call->charge, etcd_call__cost(call, 0));
}

struct etcd_call *etcd_call__create(struct etcd_connection *connection)
{
    struct etcd_call *call = mem_alloc(sizeof(*call));
    *call = (struct etcd_call){
        .connection = connection,
        .login = connection->logins.items[0],
        .task = {.run = step, .context = call},
        .charge = {.budget = connection->charge.budget, .account = connection->charge.account},
        .request.is_incomplete = true,
    };
    TAILQ_INSERT_TAIL(&connection->calls, call, link);
    return call;
}

static void on_deadline(evutil_socket_t fd, short events, void *call)
{
    (void)fd;
    (void)events;
    etcd_call__fail(call, GRPC_STATUS_DEADLINE_EXCEEDED, "context deadline exceeded");
}

void etcd_call__begin(struct etcd_call *call, struct etcd_route *route)
{
    call->route = route;
    call->begun_ns = clock_now_ns(clock_system());
    route->open_count++;
    if (call->request.timeout_ms > 0) {
        struct timeval delay = loop_timeval(call->request.timeout_ms + DEADLINE_SLACK_MS);
        call->deadline = evtimer_new(loop_base(), on_deadline, call);
        ASSERT(call->deadline != NULL);
        evtimer_add(call->deadline, &delay);
    }
    loop_defer(&call->task);
}

void etcd_call__tick(struct etcd_call *call)
{
    struct etcd_connection *connection = call->connection;
    bool is_open_ended = !call->is_finished && call->route != NULL && call->route->is_open_ended;
    if (is_open_ended) {
        (void)etcd_admission__check(call);
    }
    if (!call->is_finished && !call->is_paused && call->request.is_incomplete &&
        ++call->request.incomplete_s > REQUEST_TIMEOUT_S) {
        if (call->route == NULL) {
            etcd_connection__reject(connection, "the headers did not arrive in time");
        }
        etcd_call__fail(call, GRPC_STATUS_DEADLINE_EXCEEDED,
                        "the request did not arrive within %d seconds", REQUEST_TIMEOUT_S);
    }
    if (etcd_reply__unsent_bytes(call) == 0) {
        byte_queue_deinit(&call->reply.output);
        charge_overdraw(&call->charge, etcd_call__cost(call, 0));
    } else if (etcd_connection__has_stalled(connection, ++call->reply.stalled_s, is_open_ended)) {
        metric_add(&etcd_unread_replies_count, 1);
        connection->protocol->reset(call);
        loop_defer(&connection->task);
    }
}

void etcd_call_listen(struct etcd_call *call, etcd_call_event_fn on_event, void *context)
{
    call->on_event = on_event;
    call->context = context;
    loop_defer(&call->task);
}

void *etcd_call_context(const struct etcd_call *call)
{
    return call->context;
}

struct etcd_keyspace *etcd_call_keyspace(const struct etcd_call *call)
{
    return call->keyspace;
}

bool etcd_call_may_write(const struct etcd_call *call)
{
    return call->may_write;
}

uint64_t etcd_call_account(const struct etcd_call *call)
{
    return call->charge.account;
}

bool etcd_call_is_canceled(const struct etcd_call *call)
{
    return call->is_finished;
}

void etcd_call_pause(struct etcd_call *call, bool is_paused)
{
    if (call->is_paused && !is_paused) {
        loop_defer(&call->task);
    }
    call->is_paused = is_paused;
}

void etcd_call_end_status(struct etcd_call *call, struct etcd_status status)
{
    ASSERT(call->is_owned);
    call->is_owned = false;
    etcd_call__finish(call, status);
}

void etcd_call_end(struct etcd_call *call, enum etcd_error error)
{
    etcd_call_end_status(call, etcd_status_of(error));
}
