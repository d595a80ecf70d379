/* See reclaimer.h. */
#include "shardkv/service/space/reclaimer.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/rng.h"
#include "base/threads/routine.h"
#include "base/threads/thread.h"
#include "shardkv/service/space/expiry_sweep.h"
#include "shardkv/service/space/reclaim_policy.h"
#include "shardkv/store/store_failure.h"
#include "shardkv/store/write_buffer.h"

#include <inttypes.h>
#include <stdlib.h>

METRIC(store_garbage_bytes, GAUGE, "estimated bytes of deleted and overwritten rows on the disk")
METRIC(store_reclaim_count, COUNTER, "compactions of the whole store, automatic or requested")
METRIC(store_reclaimed_bytes, COUNTER, "disk space that compactions of the whole store freed")

enum {
    QUIET_ENTRIES_MAX = 20, /* log entries in one tick */
    QUIET_TICKS = 3,
    SAMPLE_TICKS = 5,
    NUDGE_TICKS = 30,
    CATCH_UP_CHECKS = 200,
};
#define TICK_NS           NS_PER_S
#define CATCH_UP_CHECK_NS (10 * NS_PER_MS)

struct pass_result {
    int error;
    uint64_t bytes_before, bytes_after;
    bool pinned;
};

struct reclaimer {
    struct reclaimer_options options;
    struct state_machine machine;
    struct routine *routine;
    atomic_bool stopping;

    pthread_mutex_t mutex; /* guards the tickets and the result */
    uint64_t base_ticket;  /* random, so that a restart invalidates the tickets */
    uint64_t requested_ticket, finished_ticket;
    struct pass_result result;

    /* The routine's own: */
    struct expiry_sweep sweep;
    struct reclaim_state state;
    struct rng rng;
    uint64_t tick_count, busy_tick;
    uint64_t applied_index;
    uint64_t rested_since_ms;
    uint64_t nudge_until_ms;
    uint64_t buffered_garbage_bytes;
    uint64_t left_garbage_bytes; /* after the last pass */
};

static uint64_t now_ms(void)
{
    return clock_now_ns(clock_system()) / NS_PER_MS;
}

static struct pass_result run_pass(struct reclaimer *reclaimer, bool requested)
{
    const struct store *rocksdb = reclaimer->options.rocksdb;
    struct reclaim_state *state = &reclaimer->state;
    uint64_t begun_ms = now_ms();
    store_space_poll(rocksdb, &state->space);
    uint64_t before = state->space.file_bytes;
    int error = reclaimer->machine.ops->flush(reclaimer->machine.sm);
    if (!atomic_load(&reclaimer->stopping)) {
        error = store_failure_stop(error, "flush before a compaction");
    }
    store_space_poll(rocksdb, &state->space);
    before = state->space.file_bytes > before ? state->space.file_bytes : before;
    error = error != 0 ? error : store_space_compact(rocksdb, requested);
    store_space_poll(rocksdb, &state->space);
    uint64_t after = state->space.file_bytes;

    reclaimer->buffered_garbage_bytes = 0;
    reclaimer->sweep.dropped_bytes = 0;
    state->stale_bytes = 0;
    reclaimer->left_garbage_bytes = state->space.garbage_bytes;
    reclaimer->rested_since_ms = now_ms();
    reclaimer->nudge_until_ms = reclaimer->rested_since_ms + 2 * (uint64_t)KV_HOLD_UNUSED_MS;
    state->last_pass_ms = reclaimer->rested_since_ms - begun_ms;
    state->failures = error != 0 ? state->failures + 1 : 0;
    metric_add(&store_reclaim_count, 1);
    metric_add(&store_reclaimed_bytes, before > after ? before - after : 0);
    log_event(error == ERR_NO_SPACE || error == ERR_IO ? LOG_WARN : LOG_INFO, "store.compacted",
              "requested=%d bytes_before=%" PRIu64 " bytes_after=%" PRIu64
              " pinned=%d duration_ms=%" PRIu64 " error=%s",
              requested, before, after, state->space.pinned, state->last_pass_ms, err_name(error));
    return (struct pass_result){error, before, after, state->space.pinned};
}

/* A follower may hold acknowledged deletes that it has not applied yet. Waits for them briefly. */
static void catch_up(struct reclaimer *reclaimer)
{
    struct node_status status;
    node_status(reclaimer->options.node, &status);
    for (int i = 0;
         i < CATCH_UP_CHECKS && !atomic_load(&reclaimer->stopping) &&
         reclaimer->machine.ops->applied(reclaimer->machine.sm).index < status.raft.last.index;
         i++) {
        thread_rest(CATCH_UP_CHECK_NS, CATCH_UP_CHECK_NS);
    }
}

static void serve_request(struct reclaimer *reclaimer)
{
    pthread_mutex_lock(&reclaimer->mutex);
    uint64_t ticket = reclaimer->requested_ticket;
    bool pending = ticket != reclaimer->finished_ticket;
    pthread_mutex_unlock(&reclaimer->mutex);
    if (!pending) {
        return;
    }
    expiry_sweep_all(&reclaimer->sweep);
    catch_up(reclaimer);
    struct pass_result result = run_pass(reclaimer, true);
    pthread_mutex_lock(&reclaimer->mutex);
    reclaimer->finished_ticket = ticket;
    reclaimer->result = result;
    pthread_mutex_unlock(&reclaimer->mutex);
}

/* On an idle server the last deletes stay in the write buffer. Sampling finds them without the
 * small SST files that periodic flushes would leave. */
static void sample_buffer(struct reclaimer *reclaimer)
{
    struct store_sample sample = {0};
    write_buffer_sample(reclaimer->options.buffer, rng_next(&reclaimer->rng), &sample);
    reclaimer->buffered_garbage_bytes = store_space_estimate(reclaimer->options.rocksdb, &sample);
    buf_deinit(&sample.rows);
}

static void tick(struct reclaimer *reclaimer)
{
    struct reclaim_state *state = &reclaimer->state;
    uint64_t applied = reclaimer->machine.ops->applied(reclaimer->machine.sm).index;
    reclaimer->tick_count++;
    if (applied - reclaimer->applied_index > QUIET_ENTRIES_MAX) {
        reclaimer->busy_tick = reclaimer->tick_count;
    }
    reclaimer->applied_index = applied;
    state->is_quiet = reclaimer->tick_count - reclaimer->busy_tick >= QUIET_TICKS;
    state->rested_ms = now_ms() - reclaimer->rested_since_ms;
    store_space_poll(reclaimer->options.rocksdb, &state->space);
    if (state->space.file_bytes < reclaim_threshold_bytes(state)) {
        reclaimer->buffered_garbage_bytes = 0;
    } else if (reclaimer->tick_count % SAMPLE_TICKS == 0 || reclaim_is_urgent(&state->space)) {
        sample_buffer(reclaimer);
    }
    state->space.garbage_bytes += reclaimer->buffered_garbage_bytes;
    metric_set(&store_garbage_bytes, state->space.garbage_bytes);
    if (state->space.garbage_bytes > reclaimer->left_garbage_bytes + state->space.file_bytes / 10) {
        state->failures = 0; /* with more rows deleted, the output may fit now */
    }
    if (reclaim_is_due(state)) {
        (void)run_pass(reclaimer, false);
    }
    /* An abandoned snapshot, here or on a follower, expires only when a command is applied. */
    if (reclaimer->tick_count % NUDGE_TICKS == 0 &&
        (state->space.pinned || now_ms() < reclaimer->nudge_until_ms)) {
        expiry_sweep_advance_time(&reclaimer->sweep);
    }
    expiry_sweep_tick(&reclaimer->sweep, state->space.file_bytes);
    state->stale_bytes = reclaimer->sweep.dropped_bytes;
}

static uint64_t next_tick_ns(void)
{
    return routine_next_tick(clock_now_ns(clock_system()), TICK_NS);
}

/* routine_fn */
static uint64_t run(void *context)
{
    serve_request(context);
    tick(context);
    return next_tick_ns();
}

int reclaimer_create(const struct reclaimer_options *options, struct reclaimer **out)
{
    struct reclaimer *reclaimer = mem_calloc(1, sizeof(*reclaimer));
    reclaimer->options = *options;
    reclaimer->machine = kv_machine_ops(options->machine);
    reclaimer->sweep = (struct expiry_sweep){
        .node = options->node, .machine = options->machine, .stop = &reclaimer->stopping};
    rng_init(&reclaimer->rng, rng_seed_from_system());
    reclaimer->base_ticket = rng_next(&reclaimer->rng) / 2;
    reclaimer->requested_ticket = reclaimer->base_ticket;
    reclaimer->finished_ticket = reclaimer->base_ticket;
    reclaimer->rested_since_ms = now_ms();
    pthread_mutex_init(&reclaimer->mutex, NULL);
    const struct routine_options routine = {
        .name = "reclaim", .run = run, .context = reclaimer, .first_run_ns = next_tick_ns()};
    int error = routine_create(&routine, &reclaimer->routine);
    if (error != 0) {
        reclaimer->stopping = true;
        reclaimer_destroy(reclaimer);
        return error;
    }
    *out = reclaimer;
    return 0;
}

void reclaimer_stop(struct reclaimer *reclaimer)
{
    if (reclaimer != NULL && !atomic_exchange(&reclaimer->stopping, true)) {
        store_space_stop(reclaimer->options.rocksdb);
        routine_stop(reclaimer->routine);
    }
}

void reclaimer_destroy(struct reclaimer *reclaimer)
{
    if (reclaimer == NULL) {
        return;
    }
    reclaimer_stop(reclaimer);
    routine_destroy(reclaimer->routine);
    expiry_sweep_deinit(&reclaimer->sweep);
    pthread_mutex_destroy(&reclaimer->mutex);
    free(reclaimer);
}

uint64_t reclaimer_request(struct reclaimer *reclaimer)
{
    pthread_mutex_lock(&reclaimer->mutex);
    uint64_t ticket = ++reclaimer->requested_ticket;
    pthread_mutex_unlock(&reclaimer->mutex);
    routine_wake(reclaimer->routine);
    return ticket;
}

int reclaimer_result(struct reclaimer *reclaimer, uint64_t ticket, struct msg_compact_response *out)
{
    int error = 0;
    out->ticket = ticket;
    pthread_mutex_lock(&reclaimer->mutex);
    if (ticket <= reclaimer->base_ticket || ticket > reclaimer->requested_ticket) {
        error = ERR_NOT_FOUND;
    } else if (ticket <= reclaimer->finished_ticket) {
        error = reclaimer->result.error;
        out->done = true;
        out->bytes_before = reclaimer->result.bytes_before;
        out->bytes_after = reclaimer->result.bytes_after;
        out->pinned = reclaimer->result.pinned;
    }
    pthread_mutex_unlock(&reclaimer->mutex);
    return error;
}
