/* Decides which thread runs each job; see scheduler.h. Polling instead of waking would waste scarce
 * cores, so the work is divided as follows:
 *   - Log writes that can share a sync wait for one committing thread, which takes all of them.
 *   - Small jobs of several members run one after the other, so that their replies leave together.
 *     After INLINE_NS, the remaining ones get a thread each. Time without a core does not count,
 *     because further threads would find none either.
 *   - Frames leave before any job starts, because a woken thread could take the sender's core. */
#include "raft/runtime/scheduler/scheduler_internal.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "base/rpc/bundle/bundle.h"
#include "base/threads/routine.h"
#include "base/threads/scope.h"

#include <sys/resource.h>
#include <sys/time.h>

#define INLINE_NS (500 * NS_PER_US)

/* ---- lists; with the mutex ---- */

static void push_job(struct job_list *list, struct replica_job *job)
{
    job->next = nullptr;
    *(list->first != nullptr ? &list->last->next : &list->first) = job;
    list->last = job;
}

static struct replica_job *pop_job(struct job_list *list)
{
    struct replica_job *job = list->first;
    list->first = job->next;
    return job;
}

static void push_lane(struct lane_list *list, struct lane *lane)
{
    lane->next = nullptr;
    *(list->first != nullptr ? &list->last->next : &list->first) = lane;
    list->last = lane;
}

/* NULL: the list is empty. */
static struct lane *pop_lane(struct lane_list *list)
{
    struct lane *lane = list->first;
    if (lane != nullptr) {
        list->first = lane->next;
        lane->next = nullptr;
    }
    return lane;
}

void lanes__submit(struct scheduler_member *member, const struct scheduler_round *round,
                   struct lane_list *claimed)
{
    for (size_t i = 0; i < REPLICA_WORKER_COUNT; i++) {
        member->lanes[i].may_block = round->may_block[i];
        member->lanes[i].may_return_late = round->may_return_late[i];
    }
    struct job_list submitted = {.first = round->submitted};
    while (submitted.first != nullptr) {
        ASSERT(!round->has_ended);
        struct replica_job *job = pop_job(&submitted);
        struct lane *lane = &member->lanes[job->worker];
        push_job(&lane->jobs, job);
        if (!lane->is_claimed) {
            lane->is_claimed = true;
            push_lane(claimed, lane);
        }
    }
}

/* The holder has run some of the lane's jobs. It keeps the lane in `claimed` if more wait. */
static void release_lane(struct lane *lane, struct lane_list *claimed)
{
    if (lane->jobs.first != nullptr) {
        push_lane(claimed, lane);
        return;
    }
    lane->is_claimed = false;
    if (lane->member->has_ended) {
        pthread_cond_broadcast(&lane->member->scheduler->member_ended);
    }
}

/* ---- running jobs; with the mutex, which is released meanwhile ---- */

static uint64_t now_ns(const struct lane *lane)
{
    return clock_now_ns(lane->member->options.clock);
}

static bool may_run_inline(const struct lane *lane)
{
    const struct replica_job *job = lane->jobs.first;
    bool has_own_sync = lane->worker == REPLICA_PERSIST && !job->can_share;
    return job->is_small && !lane->may_block && now_ns(lane) >= lane->slow_until_ns &&
           (!has_own_sync || (job->next == nullptr && lane->member->scheduler->members.count == 1));
}

/* What this thread has used so far. */
struct thread_usage {
    uint64_t at_ns;
    uint64_t cpu_ns;
    long sleep_count;
};

static struct thread_usage thread_usage(void)
{
    struct rusage usage = {};
    (void)getrusage(RUSAGE_THREAD, &usage);
    struct timeval cpu;
    timeradd(&usage.ru_utime, &usage.ru_stime, &cpu);
    return (struct thread_usage){.at_ns = clock_now_ns(clock_system()),
                                 .cpu_ns = ((uint64_t)cpu.tv_sec * NS_PER_S) +
                                           ((uint64_t)cpu.tv_usec * NS_PER_US),
                                 .sleep_count = usage.ru_nvcsw};
}

/* How long this thread has waited for a core; 0 if it has also waited for something else. */
static uint64_t preempted_ns(const struct thread_usage *since)
{
    struct thread_usage now = thread_usage();
    uint64_t elapsed_ns = now.at_ns - since->at_ns;
    return now.sleep_count == since->sleep_count
               ? elapsed_ns - min_of(elapsed_ns, now.cpu_ns - since->cpu_ns)
               : 0;
}

/* A disk that was slow for one job will be slow for the next. */
static void note_duration(struct lane *lane, uint64_t took_ns)
{
    if (took_ns > SCHEDULER_SLOW_NS) {
        uint64_t until_ns = now_ns(lane) + took_ns * SCHEDULER_SLOW_PAUSE;
        lane->slow_until_ns = until_ns > lane->slow_until_ns ? until_ns : lane->slow_until_ns;
    }
}

static void return_job(struct lane *lane, struct replica_job *job)
{
    push_job(&lane->member->done, job);
    /* A round that is running may begin to wait for the job. */
    if (!job->is_routine || !lane->may_return_late || lane->member->is_running) {
        scheduler__make_ready(lane->member);
    }
}

/* Runs the lane's next job, or all waiting log writes, which then need one sync. `inline_since` is
 * NULL on the lane's own thread. */
static void run_next(struct lane *lane, const struct thread_usage *inline_since)
{
    bool is_inline = inline_since != nullptr;
    struct scheduler_member *member = lane->member;
    struct replica_job *jobs[SCHEDULER_JOBS_PER_SYNC];
    size_t count_max = lane->worker == REPLICA_PERSIST ? SCHEDULER_JOBS_PER_SYNC : 1;
    size_t count = 0;
    ASSERT(lane->jobs.first != nullptr);
    while (count < count_max && lane->jobs.first != nullptr) {
        jobs[count++] = pop_job(&lane->jobs);
    }
    if ((is_inline && MUTANT(inline_job_overtaken)) ||
        (!is_inline && MUTANT(inline_job_reordered))) {
        lane->is_claimed = lane->jobs.first != nullptr;
    }
    pthread_mutex_unlock(&member->scheduler->mutex);
    struct scope *previous = scope_enter(member->scope);
    uint64_t begun_ns = now_ns(lane);
    replica_jobs_run(jobs, count);
    uint64_t took_ns = now_ns(lane) - begun_ns;
    (void)scope_enter(previous);
    if (is_inline && took_ns > SCHEDULER_SLOW_NS) { /* another thread would be no faster */
        took_ns -= min_of(took_ns, preempted_ns(inline_since));
    }
    /* An apply takes as long as there is to apply. But a small one that outlasts a heartbeat must keep
     * its successors off the RPC thread, where each would cause an election. */
    if (is_inline || lane->worker != REPLICA_APPLY ||
        (jobs[0]->is_small && took_ns > member->options.heartbeat_ns)) {
        note_duration(lane, took_ns);
    }
    pthread_mutex_lock(&member->scheduler->mutex);
    for (size_t i = 0; i < count; i++) {
        return_job(lane, jobs[i]);
    }
}

static void run_small(struct lane_list small, struct lane_list *claimed)
{
    const struct clock *clock = small.first->member->options.clock;
    uint64_t begun_ns = clock_now_ns(clock);
    const struct thread_usage since = thread_usage();
    bool has_time = true;
    for (struct lane *lane; (lane = pop_lane(&small)) != nullptr;) {
        if (!has_time) {
            routine_wake(lane->routine);
            continue;
        }
        do {
            run_next(lane, &since);
            uint64_t took_ns = clock_now_ns(clock) - begun_ns;
            has_time = took_ns < INLINE_NS || took_ns < INLINE_NS + preempted_ns(&since);
        } while (has_time && lane->worker != REPLICA_PERSIST && lane->jobs.first != nullptr &&
                 may_run_inline(lane));
        release_lane(lane, claimed);
    }
}

/* The caller has set `is_committing`. */
static void commit(struct scheduler *scheduler, struct lane_list *claimed)
{
    ASSERT(scheduler->is_committing);
    ASSERT(scheduler->commits.first != nullptr);
    struct lane_list lanes = scheduler->commits;
    scheduler->commits = (struct lane_list){};
    scheduler->commit_jobs.count = 0;
    for (struct lane *lane = lanes.first; lane != nullptr; lane = lane->next) {
        while (lane->jobs.first != nullptr && lane->jobs.first->can_share) {
            ARRAY_PUSH(&scheduler->commit_jobs, pop_job(&lane->jobs));
        }
    }
    struct replica_job **jobs = scheduler->commit_jobs.items;
    size_t count = scheduler->commit_jobs.count;
    pthread_mutex_unlock(&scheduler->mutex);
    uint64_t begun_ns = now_ns(lanes.first);
    replica_jobs_run_shared(jobs, count);
    uint64_t took_ns = now_ns(lanes.first) - begun_ns;
    pthread_mutex_lock(&scheduler->mutex);
    size_t index = 0;
    for (struct lane *lane; (lane = pop_lane(&lanes)) != nullptr;) {
        const struct replica *replica = jobs[index]->replica;
        while (index < count && jobs[index]->replica == replica) {
            return_job(lane, jobs[index++]);
        }
        note_duration(lane, took_ns);
        release_lane(lane, claimed);
    }
    ASSERT_CMP(index, ==, count);
    scheduler->is_committing = false;
}

/* ---- routines ---- */

uint64_t lanes__commit(void *context)
{
    struct scheduler *scheduler = context;
    struct lane_list claimed = {};
    rpc_bundle_begin();
    pthread_mutex_lock(&scheduler->mutex);
    commit(scheduler, &claimed);
    pthread_mutex_unlock(&scheduler->mutex);
    scheduler__run(scheduler, ROLE_COMMITTER, claimed);
    rpc_bundle_end();
    return ROUTINE_WHEN_WOKEN;
}

/* Keeps the lane for as long as jobs wait in it. */
static void run_lane(struct scheduler *scheduler, struct lane *lane, struct lane_list *claimed)
{
    do {
        run_next(lane, nullptr);
        if (lane->jobs.first == nullptr) {
            break;
        }
        pthread_mutex_unlock(&scheduler->mutex);
        scheduler__run(scheduler, ROLE_ROUNDS, (struct lane_list){});
        pthread_mutex_lock(&scheduler->mutex);
    } while (!lane->jobs.first->can_share);
    release_lane(lane, claimed);
}

uint64_t lanes__run(void *context)
{
    struct lane *lane = context;
    struct scheduler *scheduler = lane->member->scheduler;
    struct lane_list claimed = {};
    bool is_alone = lane->next == nullptr;
    if (!is_alone) {
        rpc_bundle_begin();
    }
    pthread_mutex_lock(&scheduler->mutex);
    if (is_alone) {
        run_lane(scheduler, lane, &claimed);
    } else {
        run_small((struct lane_list){.first = lane}, &claimed);
    }
    pthread_mutex_unlock(&scheduler->mutex);
    scheduler__run(scheduler, ROLE_ROUNDS, claimed);
    if (!is_alone) {
        rpc_bundle_end();
    }
    return ROUTINE_WHEN_WOKEN;
}

/* ---- dispatch ---- */

static bool may_commit_inline(const struct scheduler *scheduler)
{
    const struct lane *lane = scheduler->commits.first;
    while (lane != nullptr && may_run_inline(lane)) {
        lane = lane->next;
    }
    return lane == nullptr;
}

bool lanes__dispatch(struct scheduler *scheduler, enum thread_role role, struct lane_list *claimed)
{
    struct lane_list small = {};
    struct lane_list large = {};
    for (struct lane *lane; (lane = pop_lane(claimed)) != nullptr;) {
        push_lane(lane->jobs.first->can_share ? &scheduler->commits
                  : may_run_inline(lane)      ? &small
                                              : &large,
                  lane);
    }
    bool commits = scheduler->commits.first != nullptr && !scheduler->is_committing;
    if (!commits && small.first == nullptr && large.first == nullptr) {
        return false;
    }
    scheduler->is_committing = scheduler->is_committing || commits;
    bool commits_here =
        commits && (role == ROLE_COMMITTER || (role == ROLE_RPC && may_commit_inline(scheduler)));
    bool runs_small =
        small.first != nullptr && (role == ROLE_RPC || (role == ROLE_COMMITTER && !commits));
    if (commits_here || runs_small) {
        scheduler__wake_if_ready(scheduler); /* those rounds need not wait for these jobs */
    }
    pthread_mutex_unlock(&scheduler->mutex);

    rpc_bundle_flush();
    if (commits && !commits_here) {
        routine_wake(scheduler->committer);
    }
    for (struct lane *lane; (lane = pop_lane(&large)) != nullptr;) {
        routine_wake(lane->routine);
    }
    if (small.first != nullptr && !runs_small) {
        routine_wake(small.first->routine);
    }

    pthread_mutex_lock(&scheduler->mutex);
    if (runs_small) {
        run_small(small, claimed);
    }
    if (runs_small && commits_here) {
        pthread_mutex_unlock(&scheduler->mutex);
        rpc_bundle_flush(); /* the replies need not wait for the disk */
        pthread_mutex_lock(&scheduler->mutex);
    }
    if (commits_here) {
        commit(scheduler, claimed);
    }
    return runs_small || commits_here;
}
