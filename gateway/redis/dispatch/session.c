/* A session's queue of requests, and the checks that come before a command runs. */
#include "gateway/redis/dispatch/session.h"

#include "base/assert.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/memory/byte_queue.h"
#include "gateway/redis/commands/removals.h"
#include "gateway/redis/dispatch/internal.h"
#include "gateway/redis/dispatch/pause.h"
#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/tracking/tracking.h"

#include <stdio.h>

enum { IDLE_BUFFER_BYTES_MAX = 16 * 1024, MULTI_BYTES_MAX = 512 * 1024 * 1024 };
enum {
    MALLOC_OVERHEAD_BYTES = 24,
    CHARGE_STEP_BYTES = 2048, /* so that small requests do not change the charge */
};

METRIC(redis_command_count, COUNTER, "commands that the gateway has answered")

struct session_totals session__totals;
struct session_list session__connected;

struct session_totals session_totals(void)
{
    session__totals.commands = metric_get(&redis_command_count);
    struct session_totals totals = session__totals;
    totals.blocked += pause_waiting_count();
    totals.running += popped_pending_count();
    return totals;
}

void request_queue_push(struct request_queue *queue, struct request *request)
{
    request->next = NULL;
    request->aborted = false;
    *(queue->first == NULL ? &queue->first : &queue->last->next) = request;
    queue->last = request;
    queue->count++;
    queue->bytes += request->memory_bytes;
    session__totals.queued_bytes += request->memory_bytes;
}

struct request *request_queue_pop(struct request_queue *queue)
{
    struct request *request = queue->first;
    ASSERT(request != NULL);
    queue->first = request->next;
    queue->count--;
    queue->bytes -= request->memory_bytes;
    session__totals.queued_bytes -= request->memory_bytes;
    return request;
}

void session__set_phase(struct session_state *state, enum session_phase phase)
{
    session__totals.running -= state->phase == SESSION_WAITING || state->phase == SESSION_RUNNING;
    session__totals.running += phase == SESSION_WAITING || phase == SESSION_RUNNING;
    state->phase = phase;
    subscribe_order__notify(state);
}

static size_t cost_of(const struct session_state *state, bool with_buffers)
{
    size_t size = state->queue.bytes + state->multi.queue.bytes + state->reserved_bytes +
                  (state->queue.count + state->multi.queue.count) * MALLOC_OVERHEAD_BYTES;
    if (with_buffers && state->phase != SESSION_RUNNING) { /* a run charges them itself */
        size += state->reply.buf.capacity + state->keys.capacity * sizeof(struct turn_key);
    }
    return (size / CHARGE_STEP_BYTES + 1) * CHARGE_STEP_BYTES;
}

/* A small request is never refused, because it may be the one that frees memory. The connection
 * limits how many of them wait. */
bool session_reserve(struct session *session, size_t size)
{
    struct session_state *state = (struct session_state *)session;
    state->reserved_bytes = size;
    return size < CHARGE_STEP_BYTES || accounting_set(&state->charge, cost_of(state, true));
}

void session__end_run(void *context, bool committed)
{
    struct session_state *state = context;
    state->multi.inline_first = NULL;
    if (!committed) {
        buffer_free(state->reply.buf.data, state->reply.buf.size);
        buf_init(&state->reply.buf);
    }
}

static void retire_first(struct session_state *state)
{
    struct request *request = request_queue_pop(&state->queue);
    subscribe_order__remove(state, request);
    if (multi_is_exec(request) && state->multi.open) {
        multi_clear(state);
    }
    state->solo_count -= state->solo_count > 0;
    buffer_free(request, request->memory_bytes);
}

/* For CLIENT REPLY. The confirmations of subscriptions count as messages, and are still sent. */
static void mute_replies(struct session_state *state)
{
    struct session *session = &state->session;
    if (session->last_command == NULL || strstr(session->last_command->name, "subscribe") == NULL ||
        state->reply.buf.data[0] == '-') {
        buf_clear(&state->reply.buf);
    }
    if (session->reply_mode == REPLY_MODE_SKIP_TWO) {
        session->reply_mode = REPLY_MODE_SKIP_ONE;
        state->solo_count = max_of(state->solo_count, 1);
    } else if (session->reply_mode == REPLY_MODE_SKIP_ONE) {
        session->reply_mode = REPLY_MODE_ON;
    }
}

static void send_replies(struct session_state *state)
{
    struct session *session = &state->session;
    bool has_replies = state->reply.buf.size > 0;
    if (has_replies && session->reply_mode != REPLY_MODE_ON) {
        mute_replies(state);
    }
    tracking_release(session, &state->reply.buf);
    if (session->connection != NULL && state->reply.buf.size > 0) {
        session->transport->send_buffer(session->connection, &state->reply.buf);
    }
    if (session->connection != NULL && has_replies) {
        session->transport->progress(session->connection);
    }
}

void session__complete(struct session_state *state, size_t count)
{
    struct session *session = &state->session;
    if (count > 0 && state->block.request.keys.data != NULL) {
        block_clear(state);
    }
    for (size_t i = 0; i < count; i++) {
        retire_first(state);
    }
    metric_add(&redis_command_count, count);
    session->queued_bytes = state->queue.bytes;
    session__set_phase(state, SESSION_IDLE);
    /* The requests' memory is free for the reply, which the connection charges. */
    charge_force(&state->charge, min_of(state->charge.amount, cost_of(state, false)));
    send_replies(state);
    if (session->connection != NULL && session->quit) {
        session->transport->close(session->connection, true);
    }
    buf_clear(&state->reply.buf);
    if (state->reply.buf.capacity > IDLE_BUFFER_BYTES_MAX ||
        !charge_set(&state->charge, cost_of(state, true))) {
        buf_deinit(&state->reply.buf);
        ARRAY_DEINIT(&state->keys);
        charge_force(&state->charge, cost_of(state, true));
    }
    if (state->queue.first != NULL || session->connection == NULL) {
        loop_defer(&state->advance);
    }
}

void session__refuse(struct session_state *state, const char *error)
{
    if (multi_is_exec(state->queue.first)) {
        reply_error(&state->reply, "EXECABORT Transaction discarded because of: %s",
                    strncmp(error, "ERR ", 4) == 0 ? error + 4 : error);
    } else {
        reply_error(&state->reply, "%s", error);
    }
    statistics_reject(state->queue.first->command, error);
    state->multi.refused |= state->multi.open;
    session__complete(state, 1);
    tracking_note_refusal(&state->session);
}

static bool must_queue(const struct session_state *state, const struct command *command)
{
    return state->multi.open && (command->flags & COMMAND_NO_QUEUE) == 0;
}

/* Returns why the request may not run, or NULL. The text may be in `text`. */
static const char *check(struct session_state *state, struct request *request, struct reply *text)
{
    const struct command *command = request->command;
    if (request->aborted) {
        return state->abort_error;
    }
    if (request->skipped ||
        (command != NULL && must_queue(state, command) &&
         !accounting_set(&state->charge, state->charge.amount + CHARGE_STEP_BYTES))) {
        return ERROR_NO_MEMORY;
    }
    if (command == NULL) {
        (void)command_lookup(request->argc, request->argv, text, &request->command);
    } else if (state->session.store == NULL && (command->flags & COMMAND_NO_AUTH) == 0) {
        return "NOAUTH Authentication required.";
    } else if (state->multi.open && (command->flags & COMMAND_NO_MULTI) != 0) {
        return "ERR Command not allowed inside a transaction";
    } else if (must_queue(state, command) && state->multi.queue.bytes > MULTI_BYTES_MAX) {
        return "OOM the transaction is larger than 512 MiB; split it";
    } else if (!state->session.resp3 && (command->flags & COMMAND_SUBSCRIBED) == 0 &&
               pubsub_is_subscribed(&state->session)) {
        reply_error(
            text,
            "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
            "RESET are allowed in this context",
            command->name);
    } else {
        return NULL;
    }
    ASSERT(text->buf.data != NULL);
    text->buf.data[text->buf.size - 2] = '\0'; /* "-TEXT\r\n" */
    return (const char *)text->buf.data + 1;
}

/* The writes of a client that has left still run, so the reads of its transactions do too. */
static bool is_abandoned_read(const struct session_state *state, const struct command *command)
{
    return state->session.connection == NULL && !state->multi.open &&
           state->multi.watches == NULL &&
           (command->flags & (COMMAND_READONLY | COMMAND_BLOCKING | COMMAND_NO_QUEUE)) ==
               COMMAND_READONLY;
}

static void start_first(struct session_state *state)
{
    struct request *request = state->queue.first;
    struct reply text = {0};
    const char *error = check(state, request, &text);
    state->session.last_command = request->command;
    if (error != NULL) {
        session__refuse(state, error);
        buf_deinit(&text.buf);
    } else if (must_queue(state, request->command)) {
        request_queue_push(&state->multi.queue, request_queue_pop(&state->queue));
        metric_add(&redis_command_count, 1);
        reply_status(&state->reply, "QUEUED");
        session__complete(state, 0);
    } else if (is_abandoned_read(state, request->command)) {
        session__complete(state, 1);
    } else {
        scheduler_submit(state);
    }
}

static void destroy(struct session_state *state)
{
    while (state->queue.first != NULL) {
        retire_first(state);
    }
    block_clear(state);
    session_reset(&state->session);
    store_unref(state->session.store);
    buf_deinit(&state->reply.buf);
    ARRAY_DEINIT(&state->keys);
    free(state->abort_error);
    charge_release(&state->charge);
    free(state);
}

static bool has_work(const struct session_state *state)
{
    return state->phase == SESSION_IDLE && state->queue.first != NULL && !state->session.quit;
}

static bool is_congested(const struct session *session)
{
    size_t size =
        session->connection != NULL ? session->transport->unsent_bytes(session->connection) : 0;
    return size > SESSION_UNSENT_BYTES_MAX ||
           (size > SESSION_TIGHT_UNSENT_BYTES_MAX &&
            accounting_is_tight(accounting_charge_of(session->store).account));
}

static void advance(void *context)
{
    struct session_state *state = context;
    if (state->phase == SESSION_WAITING || state->phase == SESSION_RUNNING) {
        return;
    }
    if (state->session.connection == NULL && (!has_work(state) || state->session.is_paused)) {
        destroy(state);
        return;
    }
    /* A woken client must run, because the others in its line wait for it. */
    while (has_work(state) &&
           (!is_congested(&state->session) || session_is_blocked(&state->session)) &&
           !pause_holds(state)) {
        start_first(state);
    }
}

static void execute_tracked(struct call *call)
{
    tracking_run_command(call, removals_run);
}

static void execute(struct call *call)
{
    trace_call(call, call->session->tracking_turn != NULL ? execute_tracked : removals_run);
}

static const struct session_dispatcher dispatcher = {
    .execute = execute,
    .reserve_keys = block_reserve_keys,
    .multi_count = session_multi_count,
    .await_subscriptions = subscribe_order__await,
};

struct session *session_open(const struct session_transport *transport, void *connection,
                             struct store *store)
{
    struct session_state *state = mem_calloc(1, sizeof(*state));
    state->session = (struct session){
        .transport = transport, .dispatcher = &dispatcher, .connection = connection};
    LIST_INSERT_HEAD(&session__connected, state, connected_link);
    state->session.trace = &state->trace;
    state->advance = (struct loop_task){.run = advance, .context = state};
    session_set_store(&state->session, store);
    return &state->session;
}

void session_close(struct session *session)
{
    ASSERT(session->connection != NULL);
    LIST_REMOVE((struct session_state *)session, connected_link);
    session->connection = NULL;
    session_resume(session);
}

void session_submit(struct session *session, struct request *request)
{
    struct session_state *state = (struct session_state *)session;
    if (command_lookup(request->argc, request->argv, NULL, &request->command) != COMMAND_FOUND) {
        request->command = NULL;
    }
    request_queue_push(&state->queue, request);
    subscribe_order__add(state, request);
    state->reserved_bytes = 0;
    charge_force(&state->charge, cost_of(state, true));
    session->queued_bytes = state->queue.bytes;
    session_resume(session);
}

void session_resume(struct session *session)
{
    loop_defer(&((struct session_state *)session)->advance);
}

void session_set_store(struct session *session, struct store *store)
{
    struct store *previous = session->store;
    if (store != previous) {
        monitor_stop(session);
    }
    session->store = store != NULL ? store_ref(store) : NULL;
    store_unref(previous);
    struct session_state *state = (struct session_state *)session;
    charge_release(&state->charge);
    state->charge = accounting_charge_of(store);
    charge_force(&state->charge, cost_of(state, true));
}

void session_reset(struct session *session)
{
    multi_clear((struct session_state *)session);
    pubsub_session_reset(session);
    tracking_session_reset(session);
    session->reply_mode = REPLY_MODE_ON;
    session->no_evict = false;
    session->no_touch = false;
    monitor_stop(session);
}
