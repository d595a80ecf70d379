/* What scheduler.c (rounds) and lanes.c (jobs) share. The scheduler's mutex guards all fields, unless
 * they are atomic or constant. It is never held during a round or a job.
 *
 * Invariants:
 *   1. A member is in the ready list if and only if `is_ready`, and then it is not running.
 *   2. A lane with waiting jobs is claimed. A claimed lane is in exactly one list or task, and only
 *      its holder runs its jobs.
 *   3. While `commits` is not empty, some thread is committing or is about to. */
#ifndef RAFT_RUNTIME_SCHEDULER_SCHEDULER_INTERNAL_H
#define RAFT_RUNTIME_SCHEDULER_SCHEDULER_INTERNAL_H

#include "base/containers/array.h"
#include "raft/runtime/scheduler/scheduler.h"

#include <pthread.h>
#include <stdatomic.h>

enum { SCHEDULER_JOBS_PER_SYNC = 64 }; /* of one lane */

struct job_list {
    struct replica_job *first;
    struct replica_job *last;
};

struct lane {
    struct scheduler_member *member;
    enum replica_worker worker;
    struct routine *routine; /* runs this lane, and those that follow it by `next` */
    struct job_list jobs;    /* that wait */
    bool is_claimed;
    bool may_block; /* as of the member's last round, as is the next */
    bool may_return_late;
    struct lane *next; /* belongs to its holder */
    _Atomic uint64_t slow_until_ns;
};

struct lane_list {
    struct lane *first;
    struct lane *last;
};

struct scheduler_member {
    struct scheduler *scheduler;
    struct scheduler_member_options options;
    struct scope *scope;
    atomic_bool is_notified; /* since its last round began */
    bool has_started;
    bool is_ready;
    bool is_running;
    bool has_ended;
    uint64_t due_ns;
    struct scheduler_member *next_ready;
    struct job_list done;
    struct lane lanes[REPLICA_WORKER_COUNT];
};

struct scheduler {
    struct rpc *rpc;
    struct scheduler *next; /* of all schedulers; under their own mutex */
    struct routine *committer;
    pthread_t thread;
    pthread_mutex_t mutex;
    pthread_cond_t woken;
    pthread_cond_t member_ended;
    bool is_woken;
    uint64_t wake_ns; /* until when its thread sleeps, unless `is_woken` */
    bool is_stopping;
    ARRAY(struct scheduler_member *) members;
    struct scheduler_member *first_ready;
    struct scheduler_member *last_ready;
    _Atomic uint32_t ready_count;
    struct lane_list commits; /* persist lanes that wait for the next shared sync */
    bool is_committing;
    ARRAY(struct replica_job *) commit_jobs; /* belongs to the committing thread */
};

/* Decides which jobs a thread runs itself. */
enum thread_role {
    ROLE_ROUNDS,    /* none */
    ROLE_RPC,       /* small ones, for a short time */
    ROLE_COMMITTER, /* shared syncs, and small jobs while no sync waits */
};

/* scheduler.c */
/* Runs the ready rounds, and has their jobs and those of `claimed` run. Without the mutex. */
void scheduler__run(struct scheduler *scheduler, enum thread_role role, struct lane_list claimed);
/* With the mutex, by a thread that calls scheduler__run afterwards. */
void scheduler__make_ready(struct scheduler_member *member);
/* With the mutex: hands the ready rounds to the scheduler's thread. */
void scheduler__wake_if_ready(struct scheduler *scheduler);

/* lanes.c */
uint64_t lanes__run(void *context);    /* a lane's routine_fn */
uint64_t lanes__commit(void *context); /* the committer's */
/* The rest with the mutex. */
/* Queues a round's jobs, and adds the lanes that were idle to `claimed`. */
void lanes__submit(struct scheduler_member *member, const struct scheduler_round *round,
                   struct lane_list *claimed);
/* Starts the jobs of `claimed`, and releases the mutex meanwhile. Returns whether some ran on this
 * thread. `claimed` then has those of their lanes in which more jobs wait. */
bool lanes__dispatch(struct scheduler *scheduler, enum thread_role role, struct lane_list *claimed);

#endif
