/* The process's part: completion queues, their threads, and the order of going down.
 *
 * Each queue in use has one thread that is always inside grpc_completion_queue_next, for ever, so an idle
 * process costs nothing and a channel's connection always has someone who moves it. The thread runs
 * one tag at a time, and starts the unary answers that other threads gave meanwhile.
 *
 * Going down: servers and channels first (their users do that), then the last calls of the
 * channels, then the queues, the threads, the core. Nothing may be started on a queue that was shut
 * down, and nothing can be: whoever starts something holds a server or a channel. */
#include "base/threads/thread.h"
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/bundle/lane.h"
#include "base/rpc/lifetime/grpc_lifetime.h"
#include "base/rpc/lifetime/handshakes.h"
#include "base/rpc/rpc_internal.h"
#include <string.h>

void rpc__batch(grpc_call *call, const grpc_op *ops, size_t count, struct rpc__tag *tag,
                void (*run)(struct rpc__tag *tag, bool ok))
{
    rpc__tag_arm(tag, run);
    grpc_call_error refused = grpc_call_start_batch(call, ops, count, tag, NULL);
    ASSERT_CMP(refused, ==, GRPC_CALL_OK);
}

bool rpc__cancel_if_failed(grpc_call *call, const struct scope *scope)
{
    if (!scope_has_failed(scope)) {
        return false;
    }
    grpc_call_cancel_with_status(call, GRPC_STATUS_UNAVAILABLE, "the replica has failed", NULL);
    return true;
}

struct rpc__queue *rpc__queue_pick(struct rpc *rpc)
{
    uint32_t number = atomic_fetch_add_explicit(&rpc->queue_next, 1, memory_order_relaxed);
    return &rpc->queues[number % rpc->active_count];
}

static _Thread_local const struct rpc *owner_of_thread;

bool rpc__on_own_thread(const struct rpc *rpc)
{
    return owner_of_thread == rpc;
}

/* The process's part this thread runs callbacks for and whose turn_end it will call after them. */
static _Thread_local const struct rpc *turn_of;

bool rpc_turn_follows(const struct rpc *rpc)
{
    return turn_of == rpc;
}

enum { DEFERRED_MAX = 32 };
static _Thread_local struct deferred {
    rpc_turn_fn run;
    void *context;
    struct scope *scope;
} deferred[DEFERRED_MAX];
static _Thread_local uint32_t deferred_count;
static _Thread_local bool defers_outside_turn;

bool rpc_defer(rpc_turn_fn run, void *context)
{
    if ((turn_of == NULL && !defers_outside_turn) || deferred_count == DEFERRED_MAX) {
        return false;
    }
    deferred[deferred_count++] = (struct deferred){run, context, scope_current()};
    return true;
}

static void run_deferred(void)
{
    for (uint32_t i = 0; i < deferred_count; i++) {
        struct scope *outer = scope_enter(deferred[i].scope);
        deferred[i].run(deferred[i].context);
        (void)scope_enter(outer);
    }
    deferred_count = 0;
}

bool rpc__defer_begin(void)
{
    defers_outside_turn = turn_of == NULL;
    return defers_outside_turn;
}

void rpc__defer_end(void)
{
    run_deferred();
    defers_outside_turn = false;
}

static void tag_run(const grpc_event *event)
{
    struct rpc__tag *tag = event->tag;
    uint32_t armed = atomic_load_explicit(&tag->armed, memory_order_acquire);
    ASSERT_CMP(armed, ==, 1);
    struct scope *outer = scope_enter(tag->scope);
    tag->run(tag, event->success != 0);
    (void)scope_enter(outer);
}

/* Does not wait. */
static grpc_event poll_event(struct rpc__queue *queue)
{
    rpc__read_ahead_report(RPC__QUEUE_POLLING);
    grpc_event event =
        grpc_completion_queue_next(queue->queue, gpr_time_0(GPR_CLOCK_MONOTONIC), NULL);
    if (event.type != GRPC_OP_COMPLETE) {
        rpc__read_ahead_report(RPC__QUEUE_IDLE);
    }
    rpc__read_ahead_report(RPC__QUEUE_BUSY);
    return event;
}

/* What has arrived without waiting for more, after the first. False: the queue is shut down. */
static bool take_the_rest(struct rpc__queue *queue)
{
    for (uint32_t i = 1; i < RPC__TAGS_A_TURN; i++) {
        grpc_event event = poll_event(queue);
        if (event.type != GRPC_OP_COMPLETE) {
            return event.type != GRPC_QUEUE_SHUTDOWN;
        }
        tag_run(&event);
    }
    return true;
}

static void end_turn(struct rpc__queue *queue)
{
    run_deferred();
    turn_of = NULL;
    pthread_mutex_lock(&queue->turn_lock);
    if (queue->turn_end != NULL) {
        queue->turn_end(queue->turn_context);
    }
    pthread_mutex_unlock(&queue->turn_lock);
}

/* To ask for a stream's next message when none has come makes the core tell the sender of its new
 * window at once: a write here and a wake-up there, as dear as the message itself. Behind the turn
 * it is out of the way of what the message asked for, and rides along with an answer on the same
 * stream. But a queue that finds more to do without having slept is busy: then the next message is
 * most likely here, and is asked for at once, so that a turn takes many. */
static void read_on(struct rpc__queue *queue)
{
    for (uint32_t i = 0; i < queue->waiting_count; i++) {
        rpc__stream_read_on(queue->waiting[i]);
        rpc_stream_unref(queue->waiting[i]);
    }
    queue->waiting_count = 0;
}

/* True: there were some. False: there are none, and the thread goes to sleep if it `may_sleep`. */
static bool start_answers(struct rpc__queue *queue, bool may_sleep)
{
    pthread_mutex_lock(&queue->answers_lock);
    struct rpc_call *answers = queue->answers;
    queue->answers = NULL;
    queue->answers_end = &queue->answers;
    queue->awake = answers != NULL || !may_sleep;
    pthread_mutex_unlock(&queue->answers_lock);
    rpc__answers_start(answers);
    return answers != NULL;
}

static grpc_event next_event(struct rpc__queue *queue)
{
    grpc_event event;
    do {
        event = poll_event(queue);
        queue->reads_wait = event.type == GRPC_QUEUE_TIMEOUT;
        if (event.type != GRPC_QUEUE_TIMEOUT) {
            return event;
        }
    } while (start_answers(queue, true));
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
    event = grpc_completion_queue_next(queue->queue, gpr_inf_future(GPR_CLOCK_REALTIME), NULL);
    rpc__read_ahead_report(RPC__QUEUE_BUSY);
    pthread_mutex_lock(&queue->answers_lock);
    queue->awake = true;
    pthread_mutex_unlock(&queue->answers_lock);
    return event;
}

static void *queue_main(void *argument)
{
    struct rpc__queue *queue = argument;
    owner_of_thread = queue->rpc;
    rpc__read_ahead_join(queue->rpc, &queue->rpc->active_count);
    bool open = true;
    while (open) {
        grpc_event event = next_event(queue);
        if (event.type != GRPC_OP_COMPLETE) {
            open = event.type != GRPC_QUEUE_SHUTDOWN;
            continue;
        }
        bool turns = atomic_load_explicit(&queue->turns, memory_order_relaxed);
        turn_of = turns ? queue->rpc : NULL;
        queue->reads_wait = queue->reads_wait && turns;
        rpc_bundle_begin();
        tag_run(&event);
        if (turns) {
            open = take_the_rest(queue);
            end_turn(queue);
        }
        rpc_bundle_end();
        read_on(queue);
        (void)start_answers(queue, false);
        rpc__queue_note_turn(queue);
    }
    rpc__read_ahead_report(RPC__QUEUE_IDLE);
    return NULL;
}

int rpc__queue_start(struct rpc__queue *queue)
{
    return thread_start_shared(&queue->thread, "rpc-queue", queue_main, queue);
}

void rpc_set_turn_end(struct rpc *rpc, rpc_turn_fn turn_end, void *context)
{
    ASSERT(!rpc__on_own_thread(rpc));
    for (uint32_t i = 0; i < rpc->queue_count; i++) {
        struct rpc__queue *queue = &rpc->queues[i];
        pthread_mutex_lock(&queue->turn_lock);
        ASSERT(turn_end == NULL || queue->turn_end == NULL);
        queue->turn_end = turn_end;
        queue->turn_context = context;
        atomic_store_explicit(&queue->turns, turn_end != NULL, memory_order_relaxed);
        pthread_mutex_unlock(&queue->turn_lock);
    }
}

struct rpc_options rpc_options_default(void)
{
    return (struct rpc_options){
        .queue_count = 1, .tls = NULL, .keepalive_ns = 10 * NS_PER_S, .tls_look_ns = 10 * NS_PER_S};
}

int rpc_create(const struct rpc_options *options, struct rpc **out)
{
    if (options->queue_count < 1 || options->queue_count > RPC_QUEUES_MAX ||
        options->keepalive_ns < 100 * NS_PER_MS || options->keepalive_ns > 3600 * NS_PER_S ||
        (options->tls_files != NULL && (options->tls == NULL || options->tls_look_ns == 0)) ||
        (options->token != NULL && options->tls == NULL)) {
        return ERR_INVALID;
    }
    int error = rpc__grpc_acquire();
    if (error != 0) {
        return error;
    }
    struct rpc *rpc = mem_calloc(1, sizeof(*rpc));
    error = options->tls == NULL ? 0 : rpc__tls_create(options, &rpc->tls);
    if (error != 0) {
        free(rpc);
        rpc__grpc_release();
        return error;
    }
    rpc->keepalive_ns = options->keepalive_ns;
    if (options->token != NULL) {
        rpc->credentials[rpc->credential_count++] = rpc__token_metadata(options->token);
    }
    pthread_mutex_init(&rpc->lock, NULL);
    pthread_cond_init(&rpc->idle, NULL);
    rpc->timers = rpc__timers_create();
    rpc->closer = rpc__closer_create(rpc);
    rpc->dialer = rpc__dialer_create(rpc);
    rpc->trunk_idle_ns = 3 * NS_PER_S;
    rpc->queue_count = options->queue_count;
    rpc->active_count = options->grows ? 1 : options->queue_count;
    for (uint32_t i = 0; i < rpc->queue_count; i++) {
        struct rpc__queue *queue = &rpc->queues[i];
        queue->rpc = rpc;
        queue->queue = grpc_completion_queue_create_for_next(NULL);
        pthread_mutex_init(&queue->turn_lock, NULL);
        pthread_mutex_init(&queue->answers_lock, NULL);
        queue->answers_end = &queue->answers;
        error = i < rpc->active_count ? rpc__queue_start(queue) : 0;
        ASSERT_CMP(error, ==, 0); /* like memory: a process that cannot have its few threads
                                          cannot run */
    }
    *out = rpc;
    return 0;
}

void rpc_destroy(struct rpc *rpc)
{
    ASSERT(!rpc__on_own_thread(rpc));
    bool has_tls = rpc->tls != NULL;
    if (has_tls) {
        rpc__handshake_teardown_begin();
    }
    if (rpc->dialer != NULL) {
        rpc__dialer_stop(rpc->dialer);
    }
    pthread_mutex_lock(&rpc->lock);
    ASSERT_CMP(rpc->servers, ==, 0);
    ASSERT_CMP(rpc->channels_open, ==, 0);
    while (rpc->channels_live > 0) {
        pthread_cond_wait(&rpc->idle, &rpc->lock);
    }
    pthread_mutex_unlock(&rpc->lock);
    if (rpc->closer != NULL) {
        rpc__closer_destroy(rpc->closer);
    }
    for (uint32_t i = 0; i < rpc->queue_count; i++) {
        grpc_completion_queue_shutdown(rpc->queues[i].queue);
    }
    for (uint32_t i = 0; i < rpc->queue_count; i++) {
        if (i < rpc->active_count) {
            pthread_join(rpc->queues[i].thread, NULL);
        }
        grpc_completion_queue_destroy(rpc->queues[i].queue);
        pthread_mutex_destroy(&rpc->queues[i].turn_lock);
        pthread_mutex_destroy(&rpc->queues[i].answers_lock);
    }
    for (size_t i = 0; i < rpc->credential_count; i++) {
        grpc_slice_unref(rpc->credentials[i].value);
    }
    while (rpc->server_checks != NULL) {
        struct rpc__server_check *check = rpc->server_checks;
        rpc->server_checks = check->next;
        free(check);
    }
    if (rpc->base == NULL) {
        rpc__dialer_destroy(rpc->dialer);
        rpc__listener_destroy(rpc->listener);
        rpc__timers_destroy(rpc->timers);
        rpc__tls_destroy(rpc->tls);
        rpc__grpc_release();
    }
    pthread_cond_destroy(&rpc->idle);
    pthread_mutex_destroy(&rpc->lock);
    free(rpc);
    if (has_tls) {
        rpc__handshake_teardown_end();
    }
}
