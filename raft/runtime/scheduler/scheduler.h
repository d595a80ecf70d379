/* The threads of all replicas that share one `struct rpc`.
 *
 * A **member** is a replica. A **round** is one step of its state machine, and may submit jobs. Rounds
 * of one member never overlap. Its jobs for one worker (replica.h) form a **lane**, and run in order.
 *
 * A thread that brings work runs the rounds of all members that are ready, because waking another
 * thread costs about 40 µs. The frames and replies of those rounds leave in one bundle per connection
 * (base/rpc/bundle/bundle.h), and their log writes share one sync. The scheduler's own thread runs
 * the rounds that are due by the clock, and those that another thread has left over.
 *
 * Small jobs run **inline**, on the thread that ran the round. Each other job gets a thread at
 * once, so busy groups apply in parallel, and a job that blocks delays no other group. */
#ifndef RAFT_RUNTIME_SCHEDULER_SCHEDULER_H
#define RAFT_RUNTIME_SCHEDULER_SCHEDULER_H

#include "raft/replica/replica.h"

struct rpc;
struct scheduler_member;

enum {
    /* After a job that took longer, its lane runs nothing inline for SCHEDULER_SLOW_PAUSE times as long. */
    SCHEDULER_SLOW_NS = 3 * 1000 * 1000,
    SCHEDULER_SLOW_PAUSE = 16,
};

struct scheduler_round {
    /* In: jobs that have run, linked by `next` in their order. The round takes them. */
    struct replica_job *done;
    /* Out; all zero before. */
    struct replica_job *submitted; /* linked in the same way */
    /* A job for this worker may have to wait, so it must not run inline. */
    bool may_block[REPLICA_WORKER_COUNT];
    /* A routine job of this worker causes no round when it ends, and waits for the next one. */
    bool may_return_late[REPLICA_WORKER_COUNT];
    uint64_t due_ns; /* of the next round, if nothing arrives */
    bool has_ended;  /* no job is out, and no further round may run */
};

struct scheduler_member_options {
    struct rpc *rpc;
    const struct clock *clock; /* must agree with the monotonic clock */
    uint64_t tick_ns;
    uint64_t heartbeat_ns;
    /* Runs in the scope of scheduler_join's caller, as do the jobs. It must not block. */
    void (*run_round)(void *context, struct scheduler_round *round);
    void *context;
};

/* gives *out. No round runs yet. ERR_BUSY: no thread could start. Not from a callback of the rpc. */
int scheduler_join(const struct scheduler_member_options *options,
                   struct scheduler_member **out) MUST_USE;
/* Makes the first round run. */
void scheduler_start(struct scheduler_member *member);
/* Another round will run, unless the member has not started or has ended. Any thread; it neither
 * blocks nor runs the round. */
void scheduler_notify(struct scheduler_member *member);
/* Waits until a round has set `has_ended`, and no thread uses the member any more. */
void scheduler_await_end(struct scheduler_member *member);
/* takes a member that has ended or never started. NULL is fine. Not from a callback of the rpc. */
void scheduler_leave(struct scheduler_member *member);

#endif
