/* Runs a batch's commands in one transaction, and delivers the outcome to their sessions.
 *
 * If one command is refused, the others run again without it. If a script uses a key in another
 * group, the commands run again separately.
 *
 * A key in a healthy group stays locked while the coordinator shard of a prepared transaction is
 * down. A transaction with several keys that other clients can join therefore waits only about
 * 250 ms for a lock. It then ends without an effect, and each client's commands run in a
 * separate transaction, for which other commands queue at most about 100 ms. A commit that lost
 * a reply keeps waiting, because it may have executed.
 *
 * After a yield, the fiber's *guard* can abort the transaction. It stops a script at its time
 * limit. It also cancels a read that computes for 10 ms after its client has left, or for a
 * second after the client has closed only its sending side. Writes that a client sent before it
 * left still run, but its queued reads are skipped. */
#include "gateway/redis/dispatch/internal.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/metrics.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/dispatch/placement.h"
#include "gateway/redis/pubsub/space.h"
#include "gateway/redis/tracking/tracking.h"

/* How long a read may still compute after its client has left, or has only closed its side. */
enum { DEPARTED_GRACE_NS = 10 * 1000 * 1000, HALF_CLOSED_GRACE_NS = 1000 * 1000 * 1000 };

METRIC(redis_unknown_outcome_count, COUNTER, "connections closed because an outcome was unknown")
METRIC_TIMES(redis_command_seconds, "time from the start of a command's transaction to its end")

static void reply_overflows(void *tx)
{
    tx_abort(tx, "ERR the reply would exceed %d MiB; read the data in parts",
             REPLY_BYTES_MAX >> 20);
}

static void reply_grows(void *tx, size_t size)
{
    tx_charge(tx, size);
}

static struct call call_of(struct tx *tx, struct session_state *state,
                           const struct request *request)
{
    return (struct call){.tx = tx,
                         .session = &state->session,
                         .command = request->command,
                         .argc = request->argc,
                         .argv = request->argv,
                         .reply = &state->reply,
                         .db = state->turn.db,
                         .block = &state->block.request};
}

static void prepare_turn(struct tx *tx, struct session_state *state)
{
    buf_clear(&state->reply.buf);
    state->reply.resp3 = state->session.resp3;
    state->reply.overflow = reply_overflows;
    state->reply.grows = reply_grows;
    state->reply.context = tx;
    tx_cleanup(tx, session__end_run, state);
    trace_start(&state->trace, tx, state->turn.request_count);
    state->turn.done_count = 0;
    state->turn.db = state->session.db;
    state->block.request.requested = false;
    state->block.woken = false;
    popped_discard(state->block.request.popped);
    state->block.request.popped = NULL;
    const struct request *request = state->queue.first;
    for (size_t i = 0; i < state->turn.request_count; i++, request = request->next) {
        struct call call = call_of(tx, state, request);
        command_prefetch(&call);
    }
    if (multi_is_exec(state->queue.first)) {
        multi_prefetch(tx, state);
    }
}

static bool starts_with(const struct session_state *state, unsigned flags)
{
    return (state->queue.first->command->flags & flags) == flags;
}

/* No client would receive the element. */
static bool is_abandoned_pop(const struct session_state *state)
{
    return starts_with(state, COMMAND_BLOCKING) &&
           (state->session.connection == NULL ||
            (state->session.gave_up && starts_with(state, COMMAND_WRITE)));
}

/* The fiber's guard. As in Redis, the writes of a client that has left still run. */
static void cancel_abandoned_read(void *context)
{
    struct batch *batch = context;
    if (batch->current == NULL) {
        return;
    }
    const struct session_state *state = batch->current_state;
    bool has_left = state->session.connection == NULL || state->session.gave_up;
    bool only_reads = (batch->current->command->flags & COMMAND_READONLY) != 0 ||
                      (!state->turn.writes && !state->turn.alone);
    if (!only_reads || (!has_left && !state->session.input_ended)) {
        return;
    }
    int64_t used_ns = fiber_times().used_ns;
    batch->abandoned_ns = batch->abandoned_ns != 0 ? batch->abandoned_ns : used_ns;
    if (used_ns - batch->abandoned_ns > (has_left ? DEPARTED_GRACE_NS : HALF_CLOSED_GRACE_NS)) {
        tx_abort(batch->tx,
                 "ERR the command was canceled because the client closed the connection");
    }
}

static bool is_shared(const struct batch *batch)
{
    return TAILQ_NEXT(TAILQ_FIRST(&batch->sessions), link) != NULL;
}

/* A script can use keys that it does not name. Other clients must not depend on their groups, so a
 * shared batch then fails, and its turns run again separately. */
static void note_row(void *context, struct bytes row_key)
{
    struct batch *batch = context;
    if (batch->current == NULL || batch->current_state->turn.blind) {
        return;
    }
    uint64_t group = placement_row_group(placement_of(batch->store), row_key);
    if ((group & ~batch->groups) != 0 && is_shared(batch)) {
        tx_fail(batch->tx, SKV_NOT_DONE, SKV_CANCELED);
    }
    batch->groups |= group;
}

/* Answers from MULTI up to EXEC, which it returns. The requests stay in the session's queue. */
static struct request *enter_inline_multi(struct tx *tx, struct session_state *state,
                                          struct request *request)
{
    state->multi.inline_first = request->next;
    struct call call = call_of(tx, state, request);
    command_run(&call);
    state->turn.done_count++;
    for (request = request->next; !multi_is_exec(request); request = request->next) {
        reply_status(&state->reply, "QUEUED");
        state->turn.done_count++;
    }
    return request;
}

/* Requests that do not fit stay in the queue for the next turn. */
static void run_turn(struct tx *tx, struct batch *batch, struct session_state *state)
{
    struct request *request = state->queue.first;
    if (is_abandoned_pop(state)) {
        state->session.quit = true;
        return;
    }
    for (; state->turn.done_count < state->turn.request_count; request = request->next) {
        if (batch->current != NULL &&
            (tx_is_full(tx) || state->reply.buf.size > SESSION_UNSENT_BYTES_MAX)) {
            return;
        }
        if (state->turn.done_count > 0 && multi_is_start(request)) {
            batch->current = NULL; /* a failure must not refuse only the MULTI */
            request = enter_inline_multi(tx, state, request);
        }
        struct call call = call_of(tx, state, request);
        batch->current = request;
        batch->current_state = state;
        batch->abandoned_ns = 0;
        state->turn.running_number = request->number;
        command_run(&call);
        state->multi.inline_first = NULL;
        state->turn.db = call.db;
        state->turn.done_count++;
    }
}

static void notify_changes(void *context, bool committed)
{
    const struct batch *batch = context;
    const struct tx *tx = batch->tx;
    for (size_t i = tx_changed_count(tx); committed && i-- > 0;) {
        interest_notify(tx_changed_at(tx, i));
        if (batch->hot_set != NULL) {
            hot_set_note_change(batch->hot_set, tx_changed_at(tx, i));
        }
    }
}

static bool has_watches(const struct batch *batch)
{
    const struct session_state *state = TAILQ_FIRST(&batch->sessions);
    while (state != NULL && state->multi.watches == NULL) {
        state = TAILQ_NEXT(state, link);
    }
    return state != NULL;
}

static void run_turns(struct tx *tx, void *context)
{
    struct batch *batch = context;
    batch->current = NULL;
    batch->tx = tx;
    fiber_swap_guard((struct fiber_guard){cancel_abandoned_read, batch});
    if (batch->writes) {
        tx_observe_rows(tx, note_row, batch);
        tx_cleanup(tx, notify_changes, batch);
    }
    /* Other clients can also depend on a writing batch by queueing for its keys. */
    if (is_shared(batch) || (batch->writes && !batch->alone)) {
        tx_mark_shared(tx);
    }
    /* What a run sees of a watched key outlasts the run, so it must not be a guess. */
    if (batch->hot_set != NULL && !has_watches(batch)) {
        tx_guess_heads(tx, hot_set_guess, batch->hot_set);
    }
    struct tracking_run *tracking = tracking_begin_run(tx);
    struct session_state *first = TAILQ_FIRST(&batch->sessions);
    bool may_block = false;
    for (struct session_state *state = first; state != NULL; state = TAILQ_NEXT(state, link)) {
        prepare_turn(tx, state);
        may_block |= starts_with(state, COMMAND_BLOCKING);
    }
    /* A pop should wait for an outage in its read, because a commit is costly to undo. Under a
     * grant, the cached head is outdated. */
    if (batch->writes && !may_block && batch->hot_set == NULL) {
        tx_expect_writes(tx);
    }
    for (struct session_state *state = first; state != NULL; state = TAILQ_NEXT(state, link)) {
        tracking_begin_turn(tracking, &state->session);
        run_turn(tx, batch, state);
        /* It can yield, and no message may overtake the reply of SUBSCRIBE, which reads no key. */
        if (!starts_with(state, COMMAND_SUBSCRIBED | COMMAND_ALONE)) {
            multi_note_reads(tx, &state->multi);
        }
    }
    batch->current = NULL;
    tracking_prepare_commit(tracking);
    for (struct session_state *state = first; state != NULL; state = TAILQ_NEXT(state, link)) {
        if (state->turn.done_count > 0 && is_abandoned_pop(state)) {
            tx_retry(tx); /* its client left while the batch waited for the cluster */
        }
    }
}

void batch_abort_request(struct session_state *state, struct request *request, const char *error)
{
    if (state->abort_error == NULL || strcmp(state->abort_error, error) != 0) {
        for (struct request *other = state->queue.first; other != NULL; other = other->next) {
            other->aborted = false; /* it runs again, because its error is lost */
        }
        free(state->abort_error);
        state->abort_error = mem_strdup(error);
    }
    request->aborted = true;
}

/* One command's failure must not fail the others in its batch, so they run again. */
static void deliver_failure(const struct batch *batch, struct session_state *state,
                            const struct tx_result *result)
{
    size_t count = state->turn.request_count;
    buf_clear(&state->reply.buf);
    if (result->outcome == SKV_UNKNOWN) {
        /* RESP has no reply for this, and a client would take an error to mean "not done". */
        metric_add(&redis_unknown_outcome_count, 1);
        state->session.quit = true;
    } else if (batch->request_count == 1 || store_is_outage(result->code)) {
        for (size_t i = 0; i < count; i++) {
            /* If it were refused, the client could cache its next read without tracking. */
            if (batch->request_count > 1 &&
                strcmp(state->queue.first->command->name, "client|caching") == 0) {
                state->solo_count = count - i;
                break;
            }
            session__refuse(state, result->error);
        }
    } else if (result->code != SKV_INVALID || batch->current == NULL) {
        state->solo_count = count;
    } else if (state == batch->current_state) {
        batch_abort_request(state, batch->current, result->error);
    }
    session__complete(state, 0);
}

/* Sends the replies of blocking pops. Gives the elements that no client will receive. */
static struct popped *hand_over_pops(struct batch *batch, enum skv_outcome outcome)
{
    struct popped *unsent = NULL;
    for (struct session_state *state = TAILQ_FIRST(&batch->sessions); state != NULL;
         state = TAILQ_NEXT(state, link)) {
        struct session *session = &state->session;
        if (outcome != SKV_DONE || session->connection == NULL) {
            popped_move(&unsent, &state->block.request.popped);
        } else if (session->reply_mode != REPLY_MODE_ON) {
            popped_discard(state->block.request.popped);
            state->block.request.popped = NULL;
        } else if (state->block.request.popped != NULL) {
            session->transport->send_popped(session->connection, buf_view(&state->reply.buf),
                                            state->block.request.popped);
            state->block.request.popped = NULL;
            buf_clear(&state->reply.buf);
        }
    }
    return unsent;
}

static enum trace_outcome trace_outcome_of(const struct batch *batch,
                                           const struct tx_result *result)
{
    if (result->outcome == SKV_DONE) {
        return TRACE_DONE;
    }
    bool is_final = batch->request_count == 1 && result->code != STORE_KEY_LOCKED;
    return is_final ? TRACE_FAILED : TRACE_REPEATED;
}

void batch_run(void *context)
{
    struct batch *batch = context;
    struct tx_result result;
    uint64_t started_ns = clock_now_ns(clock_system());
    tx_run(batch->store, run_turns, batch, &result);
    uint64_t now_ns = clock_now_ns(clock_system());
    metric_times_add(&redis_command_seconds, now_ns - started_ns, batch->request_count);
    static uint64_t logged_ns;
    if (result.outcome == SKV_UNKNOWN && log_rate_limit(&logged_ns, now_ns, NS_PER_S)) {
        log_event(LOG_WARN, "redis.unknown_outcome", "reason=\"%s\"", skv_code_text(result.code));
    }
    if (result.code == SKV_DENIED) {
        channel_space_note_denial(batch->store);
    }
    hot_sets_end_batch(batch, &result);
    scheduler_release(batch);
    bool runs_again = result.outcome == SKV_NOT_DONE && store_is_outage(result.code) &&
                      batch->request_count > 1 && outage_abort_affected(batch, result.error);
    struct popped *unsent = hand_over_pops(batch, result.outcome);
    for (struct session_state *next = TAILQ_FIRST(&batch->sessions); next != NULL;) {
        struct session_state *state = next;
        next = TAILQ_NEXT(state, link);
        trace_finish(&state->trace, trace_outcome_of(batch, &result), (now_ns - started_ns) / 1000);
        state->reply.overflow = NULL;
        state->reply.grows = NULL;
        state->is_split = result.code == STORE_KEY_LOCKED;
        if (state->is_split) {
            wait_lines_bypass(state);
        }
        if (runs_again || state->is_split) {
            buf_clear(&state->reply.buf);
            session__complete(state, 0);
        } else if (result.outcome != SKV_DONE) {
            deliver_failure(batch, state, &result);
        } else if (state->block.request.requested) {
            tracking_release(&state->session, &state->reply.buf);
            block_park(state);
        } else {
            state->session.db = state->turn.db;
            state->session.resp3 = state->reply.resp3;
            session__complete(state, state->turn.done_count);
        }
    }
    if (result.doubt != NULL) {
        popped_settle(unsent, batch->store, result.doubt);
    } else if (result.outcome == SKV_DONE && unsent != NULL) {
        popped_put_back(unsent);
    } else {
        popped_discard(unsent);
    }
    store_unref(batch->store);
    free(batch);
}
