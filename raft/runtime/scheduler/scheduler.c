/* Members and their rounds; see scheduler.h. */
#include "raft/runtime/scheduler/scheduler_internal.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "base/rpc/bundle/bundle.h"
#include "base/threads/condition.h"
#include "base/threads/routine.h"
#include "base/threads/scope.h"
#include "base/threads/thread.h"

#include <stdlib.h>

/* An RPC thread returns to its connections after running jobs so many times. */
enum { INLINE_PASSES_MAX = 4 };

static pthread_mutex_t schedulers_mutex = PTHREAD_MUTEX_INITIALIZER;
static struct scheduler *schedulers;
/* This thread is in scheduler__run, and looks at the ready list before it leaves or blocks. */
static thread_local const struct scheduler *running_for;

/* ---- rounds ---- */

void scheduler__make_ready(struct scheduler_member *member)
{
    struct scheduler *scheduler = member->scheduler;
    member->is_notified = true;
    if (!member->has_started || member->has_ended || member->is_ready || member->is_running) {
        return;
    }
    member->is_ready = true;
    member->next_ready = nullptr;
    *(scheduler->ready_count > 0 ? &scheduler->last_ready->next_ready : &scheduler->first_ready) =
        member;
    scheduler->last_ready = member;
    scheduler->ready_count++;
}

static void wake(struct scheduler *scheduler)
{
    if (!scheduler->is_woken) {
        scheduler->is_woken = true;
        pthread_cond_signal(&scheduler->woken);
    }
}

void scheduler__wake_if_ready(struct scheduler *scheduler)
{
    if (scheduler->ready_count > 0) {
        wake(scheduler);
    }
}

void scheduler_notify(struct scheduler_member *member)
{
    struct scheduler *scheduler = member->scheduler;
    if (atomic_exchange(&member->is_notified, true)) {
        return;
    }
    pthread_mutex_lock(&scheduler->mutex);
    scheduler__make_ready(member);
    if (running_for != scheduler && !rpc_turn_follows(scheduler->rpc)) {
        scheduler__wake_if_ready(scheduler);
    }
    pthread_mutex_unlock(&scheduler->mutex);
}

/* With the mutex, which it releases during the round. */
static void run_first_ready(struct scheduler *scheduler, struct lane_list *claimed)
{
    struct scheduler_member *member = scheduler->first_ready;
    ASSERT(member->is_ready);
    ASSERT(!member->is_running);
    scheduler->first_ready = member->next_ready;
    scheduler->ready_count--;
    member->is_ready = false;
    member->is_running = true;
    member->is_notified = false;
    struct scheduler_round round = {.done = member->done.first};
    member->done = (struct job_list){};
    pthread_mutex_unlock(&scheduler->mutex);

    struct scope *previous = scope_enter(member->scope);
    member->options.run_round(member->options.context, &round);
    (void)scope_enter(previous);

    pthread_mutex_lock(&scheduler->mutex);
    member->is_running = false;
    member->due_ns = round.due_ns;
    member->has_ended = round.has_ended;
    if (!member->has_ended && member->due_ns < scheduler->wake_ns) {
        wake(scheduler);
    }
    lanes__submit(member, &round, claimed);
    if (member->has_ended) {
        pthread_cond_broadcast(&scheduler->member_ended);
    } else if (member->is_notified) {
        scheduler__make_ready(member);
    }
}

void scheduler__run(struct scheduler *scheduler, enum thread_role role, struct lane_list claimed)
{
    const struct scheduler *outer = running_for;
    running_for = scheduler;
    rpc_bundle_begin();
    pthread_mutex_lock(&scheduler->mutex);
    uint32_t pass = 0;
    do {
        /* Also those that a round makes ready, so that their jobs and replies stay together. */
        for (size_t left = scheduler->members.count; left > 0 && scheduler->ready_count > 0;
             left--) {
            run_first_ready(scheduler, &claimed);
        }
        role = role == ROLE_RPC && pass++ == INLINE_PASSES_MAX ? ROLE_ROUNDS : role;
    } while (lanes__dispatch(scheduler, role, &claimed));
    scheduler__wake_if_ready(scheduler);
    pthread_mutex_unlock(&scheduler->mutex);
    rpc_bundle_end();
    running_for = outer;
}

/* rpc_turn_fn */
static void end_rpc_turn(void *context)
{
    struct scheduler *scheduler = context;
    if (scheduler->ready_count > 0) {
        scheduler__run(scheduler, ROLE_RPC, (struct lane_list){});
    }
}

/* ---- the scheduler's thread ---- */

/* Makes the members ready whose round is due, and returns when to look again. */
static uint64_t check_deadlines(struct scheduler *scheduler)
{
    uint64_t next_ns = UINT64_MAX;
    for (size_t i = 0; i < scheduler->members.count; i++) {
        struct scheduler_member *member = scheduler->members.items[i];
        if (!member->has_started || member->has_ended) {
            continue;
        }
        uint64_t now_ns = clock_now_ns(member->options.clock);
        if (member->due_ns <= now_ns) {
            scheduler__make_ready(member);
            member->due_ns = UINT64_MAX; /* until that round has run */
        }
        next_ns = min_of(next_ns, member->due_ns);
    }
    return next_ns;
}

static void *thread_main(void *context)
{
    struct scheduler *scheduler = context;
    pthread_mutex_lock(&scheduler->mutex);
    while (!scheduler->is_stopping) {
        uint64_t deadline_ns = check_deadlines(scheduler);
        if (scheduler->ready_count == 0) {
            scheduler->is_woken = false;
            scheduler->wake_ns = deadline_ns;
            (void)condition_wait_until(&scheduler->woken, &scheduler->mutex, deadline_ns);
            continue;
        }
        scheduler->is_woken = true;
        pthread_mutex_unlock(&scheduler->mutex);
        scheduler__run(scheduler, ROLE_ROUNDS, (struct lane_list){});
        pthread_mutex_lock(&scheduler->mutex);
    }
    pthread_mutex_unlock(&scheduler->mutex);
    return nullptr;
}

/* ---- lifecycle ---- */

static void release(struct scheduler *scheduler)
{
    routine_destroy(scheduler->committer);
    ARRAY_DEINIT(&scheduler->members);
    ARRAY_DEINIT(&scheduler->commit_jobs);
    pthread_cond_destroy(&scheduler->woken);
    pthread_cond_destroy(&scheduler->member_ended);
    pthread_mutex_destroy(&scheduler->mutex);
    free(scheduler);
}

static int create(struct rpc *rpc, struct scheduler **out)
{
    struct scheduler *scheduler = mem_calloc(1, sizeof(*scheduler));
    scheduler->rpc = rpc;
    pthread_mutex_init(&scheduler->mutex, nullptr);
    condition_init(&scheduler->woken);
    condition_init(&scheduler->member_ended);
    struct scope *previous = scope_enter(nullptr); /* the threads outlive this replica */
    const struct routine_options committer = {
        .name = "raft-persist", .run = lanes__commit, .context = scheduler};
    int error = routine_create(&committer, &scheduler->committer);
    error =
        error != 0 ? error : thread_start(&scheduler->thread, "raft-loop", thread_main, scheduler);
    (void)scope_enter(previous);
    if (error != 0) {
        release(scheduler);
        return error;
    }
    rpc_set_turn_end(rpc, end_rpc_turn, scheduler);
    *out = scheduler;
    return 0;
}

static void destroy(struct scheduler *scheduler)
{
    rpc_set_turn_end(scheduler->rpc, nullptr, nullptr);
    pthread_mutex_lock(&scheduler->mutex);
    scheduler->is_stopping = true;
    pthread_cond_signal(&scheduler->woken);
    pthread_mutex_unlock(&scheduler->mutex);
    pthread_join(scheduler->thread, nullptr);
    release(scheduler);
}

static struct scheduler **link_of(const struct rpc *rpc)
{
    struct scheduler **link = &schedulers;
    while (*link != nullptr && (*link)->rpc != rpc) {
        link = &(*link)->next;
    }
    return link;
}

static struct scheduler_member *add_member(struct scheduler *scheduler,
                                           const struct scheduler_member_options *options)
{
    static const char *const names[REPLICA_WORKER_COUNT] = {
        [REPLICA_PERSIST] = "raft-persist",
        [REPLICA_APPLY] = "raft-apply",
        [REPLICA_BACKGROUND] = "raft-background",
    };
    struct scheduler_member *member = mem_calloc(1, sizeof(*member));
    member->scheduler = scheduler;
    member->options = *options;
    member->scope = scope_current();
    for (enum replica_worker worker = 0; worker < REPLICA_WORKER_COUNT; worker++) {
        struct lane *lane = &member->lanes[worker];
        lane->member = member;
        lane->worker = worker;
        const struct routine_options routine = {
            .name = names[worker], .run = lanes__run, .context = lane};
        int error = routine_create(&routine, &lane->routine);
        ASSERT_CMP(error, ==, 0); /* the committer exists */
    }
    pthread_mutex_lock(&scheduler->mutex);
    ARRAY_PUSH(&scheduler->members, member);
    pthread_mutex_unlock(&scheduler->mutex);
    return member;
}

int scheduler_join(const struct scheduler_member_options *options, struct scheduler_member **out)
{
    pthread_mutex_lock(&schedulers_mutex);
    struct scheduler **link = link_of(options->rpc);
    int error = *link == nullptr ? create(options->rpc, link) : 0;
    if (error == 0) {
        *out = add_member(*link, options);
    }
    pthread_mutex_unlock(&schedulers_mutex);
    return error;
}

void scheduler_start(struct scheduler_member *member)
{
    struct scheduler *scheduler = member->scheduler;
    pthread_mutex_lock(&scheduler->mutex);
    ASSERT(!member->has_started);
    member->has_started = true;
    scheduler__make_ready(member);
    scheduler__wake_if_ready(scheduler);
    pthread_mutex_unlock(&scheduler->mutex);
}

static bool is_in_use(const struct scheduler_member *member)
{
    bool is_used = member->has_started && !member->has_ended;
    for (size_t i = 0; i < REPLICA_WORKER_COUNT; i++) {
        is_used = is_used || member->lanes[i].is_claimed;
    }
    return is_used;
}

void scheduler_await_end(struct scheduler_member *member)
{
    struct scheduler *scheduler = member->scheduler;
    pthread_mutex_lock(&scheduler->mutex);
    while (is_in_use(member)) {
        pthread_cond_wait(&scheduler->member_ended, &scheduler->mutex);
    }
    pthread_mutex_unlock(&scheduler->mutex);
}

void scheduler_leave(struct scheduler_member *member)
{
    if (member == nullptr) {
        return;
    }
    struct scheduler *scheduler = member->scheduler;
    for (size_t i = 0; i < REPLICA_WORKER_COUNT; i++) {
        routine_destroy(member->lanes[i].routine);
    }
    pthread_mutex_lock(&schedulers_mutex);
    pthread_mutex_lock(&scheduler->mutex);
    ASSERT(!is_in_use(member));
    size_t index = 0;
    while (scheduler->members.items[index] != member) {
        index++;
    }
    ARRAY_REMOVE(&scheduler->members, index);
    pthread_mutex_unlock(&scheduler->mutex);
    free(member);
    if (scheduler->members.count == 0) {
        *link_of(scheduler->rpc) = scheduler->next;
        destroy(scheduler);
    }
    pthread_mutex_unlock(&schedulers_mutex);
}
