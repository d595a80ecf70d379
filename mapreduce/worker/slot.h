/* A worker's slots: each is a thread that takes tasks (mapreduce/job.h) and runs them, one at a time, in processes of
 * their own (mapreduce/worker/task.h).
 *
 * Who has a task. A runner adds itself to the task's row and counts up its beat there every JOB_RENEW_MS. Others take a
 * task when it has no runner, or when they have seen the same beat for JOB_LEASE_MS by their own clock, so no clocks
 * are compared. When nothing else is to be done, a task that takes twice as long as the others got gets a second
 * runner. Whoever finishes first counts; the other one finds no task any more and stops.
 *
 * Who has the sorted runs. The worker whose run of a map task counts keeps them for as long as the job lives. A reduce
 * task that cannot get them is given back, and the map tasks of that worker run again. */
#ifndef MAPREDUCE_SLOT_H
#define MAPREDUCE_SLOT_H

#include "client/shardkv.h"
#include "mapreduce/folder.h"
#include "mapreduce/job.h"
#include "mapreduce/worker/sandbox.h"
#include "mapreduce/worker/task.h"
#include "mapreduce/worker/ticket.h"
#include <pthread.h>
#include <stdatomic.h>
#include <sys/types.h>

enum { SEEN_MAX = 1024, SLOTS_MAX = 256, SAID_BYTES_MAX = 8192 };

/* When a runner's beat was seen for the first time. */
struct seen_beat {
    uint64_t attempt; /* hash */
    int64_t beat;
    uint64_t since_ns;
    uint64_t looked_ns; /* the entry that was not looked at for longest makes room */
};

struct worker {
    struct skv_client *client;
    struct skv_options options; /* tasks that need the cluster open it themselves */
    const char *token_file;
    const struct sandbox_options *sandbox; /* NULL: user code is not confined */
    char name[TASK_WORKER_BYTES];
    const char *address;            /* where other workers fetch runs of ours */
    char folder[FOLDER_PATH_BYTES]; /* in which these lie, below one for each job */
    atomic_bool stopping;
    pthread_mutex_t mutex; /* guards all below */
    /* a slot has ended a task or a phase: there may be something to do for the others */
    pthread_cond_t work_changed;
    struct seen_beat seen[SEEN_MAX];
    uint64_t cleaned_ns, swept_ns, compared_ns;
};

/* A task that the slot has. */
struct claim {
    char job[JOB_ID_BYTES];
    struct task_name name;
    json_t *spec;
    json_t *task;     /* as it was when it was taken */
    json_t *snapshot; /* the job's snapshot row at name.snapshot_version; NULL: it has none */
    char attempt[TICKET_DIGITS + 1], ticket[TICKET_DIGITS + 1];
    uint64_t start_ns, renewed_ns;
    uint64_t taken_ns; /* task_now_ns() before it was taken */
    bool lost;
};
void claim_deinit(struct claim *claim);

/* Thread body; `context` is the worker. Ends soon after `stopping` is set. */
void *slot_run(void *context);

/* ---- find.c ---- */
/* True: the task is ours. False: there is nothing to do at the moment. */
bool slot_find(struct worker *worker, struct claim *claim);
/* Renews the snapshots of all running jobs. To be called about once a minute. */
void worker_renew_snapshots(struct worker *worker);
/* There may be something to do for slots that wait. (slot.c) */
void slot_wake_others(struct worker *worker);
/* The runner in the task's row with this attempt; NULL: it has been taken away. Borrowed. */
json_t *claim_runner(json_t *task, const char *attempt, size_t *index);

/* ---- run.c ---- */
struct ending {
    bool done, stopped;     /* neither: user code or a disk has failed */
    bool crashed;           /* user code has, not what is around it */
    bool hung;              /* it was ended because it did nothing */
    struct task_page *page; /* a copy; gives */
    char error[TASK_TEXT_BYTES + 128];
    struct buf said; /* the end of what it wrote to standard error */
};
/* Runs the task's process to its end, and renews the claim meanwhile. User code that does nothing for as long as the
 * job allows is ended. The submitter's permissions are checked before, at each renewal, and afterwards; if one is
 * missing, the job fails and the claim is lost. */
void slot_run_process(struct worker *worker, struct claim *claim, struct ending *ending);

#endif
