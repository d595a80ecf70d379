/* One run of one task, in a process of its own: what user code does wrong ends that process and no other.
 * It is started by a slot of the worker (mapreduce/worker/slot.h), which tells it what to do by `order`, a JSON object
 * behind struct task_page in a piece of memory that both share. There the slot sees how far it is, and after a
 * crash, at which row.
 *
 *   order   {"job": as in job.h, "phase", "number", "attempt", "input": the task's own, "skip": [row ids], "careful",
 *            "runs": [files that commit puts in place], or for reduce [{"name", "worker", "address"}],
 *            "snapshot": the row of mapreduce/job_snapshot.h, if the job has one,
 *            "worker": our own name, "folder": where it has this job's runs,
 *            "controllers", "cluster", "tls_ca", "tls_cert", "tls_key", "token_file", "tmpdir", "work_fd"}
 *
 * A task process with a broker (broker.h) gets "broker_fd", "ruleset_fd" and "network" (sandbox.h) instead of the credentials.
 * The broker gets "task_fd".
 *
 * Files of a job. Sorted runs (mapreduce/runs.h) stay with the worker that made them, and others fetch from there
 * (mapreduce/worker/share.h):
 *
 *   map-NUMBER-ATTEMPT-N
 *
 * The rest lies in the job's work folder, which every worker sees, or, when it has none, in the cluster
 * (mapreduce/files.h):
 *
 *   program                  what the user gave
 *   reduce-NUMBER-ATTEMPT    a part of the output
 *   commit-ATTEMPT/          the output folder, about to get its name
 *
 * A name has the attempt in it, so two runs of a task never write to one file, and only the files of those that
 * count are ever read. One thread, and another one that reads what a program says. */
#ifndef MAPREDUCE_TASK_H
#define MAPREDUCE_TASK_H

#include "base/bytes.h"
#include "mapreduce/groups.h"
#include "mapreduce/job.h"
#include "mapreduce/mapreduce.h"
#include <stdatomic.h>
#include <stdio.h>

enum {
    TASK_TEXT_BYTES = 512,
    TASK_COUNTERS_MAX = 32,
    TASK_COUNTER_NAME_BYTES = 48,
    TASK_PATH_BYTES = 4096,
    TASK_NAME_BYTES = 128,
    TASK_WORKER_BYTES = 128,
};

struct task_counter {
    char name[TASK_COUNTER_NAME_BYTES];
    uint64_t value;
};

/* Written by the task, read by its slot. */
struct task_page {
    _Atomic uint64_t at, total; /* how far it is, in whatever unit */
    _Atomic uint64_t
        steps; /* grows whenever user code has emitted, counted, written or asked for a value */
    _Atomic bool waits; /* for the cluster or another worker, so user code is not to blame */
    /* written by the slot: until then nobody else has the task (task_now_ns) */
    _Atomic uint64_t valid_until_ns;
    _Atomic bool in_row;       /* user code has the row below */
    uint64_t row_id;           /* the same in every run of the task */
    char row[TASK_TEXT_BYTES]; /* its beginning; task_page_show_row makes it readable */
    char error[TASK_TEXT_BYTES];
    char lost[TASK_WORKER_BYTES]; /* the worker whose runs cannot be had; "": none */
    bool snapshot_lost;           /* the job's snapshot cannot be read any more */
    uint32_t files;               /* map: runs written */
    bool finished;
    uint32_t counter_count;
    struct task_counter counters[TASK_COUNTERS_MAX];
};

struct task {
    struct task_page *page;
    const json_t *order, *job, *input;
    const char *work;   /* folder; NULL: the job has none */
    char work_link[32]; /* `work`, through the descriptor that the worker has checked */
    const char *attempt;
    enum job_phase phase;
    uint32_t number, parts;
    bool json_lines;
    /* it has failed before: a program is to tell at which row (mapreduce/worker/program.h) */
    bool careful;
    uint64_t timeout_ns; /* of user code that does nothing; 0: none */
    const char *program; /* NULL: a shared object, and there are functions */
    const struct mr_application *functions;
    uint64_t *skip;
    size_t skip_count;
    struct skv_client *cluster; /* task_cluster */
    int broker;                 /* the socket to its broker; -1: it reaches the cluster itself */
};

/* Monotonic, and goes on while the machine is suspended, as other machines do. */
uint64_t task_now_ns(void);

/* For a process that uses the worker's credentials, before it starts threads. The paths may be NULL. */
void task_protect_credentials(const char *key_file, const char *token_file);

/* The process's main(): `page_fd` is the shared memory. */
int task_main(int page_fd);

/* User code is alive: it has done something that can be seen. One thread at a time. */
static inline void task_step(struct task *task)
{
    _Atomic uint64_t *steps = &task->page->steps;
    atomic_store_explicit(steps, atomic_load_explicit(steps, memory_order_relaxed) + 1,
                          memory_order_relaxed);
}

/* Says why, and ends the process. */
_Noreturn void task_fail(struct task *task, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void task_count(struct task *task, const char *name, uint64_t more);
/* For rows that a key tells apart. (JSON has signed integers.) */
static inline uint64_t task_id_of_key(struct bytes key)
{
    return groups_hash(key) >> 1;
}
/* User code gets the row now. False: it is one to be skipped. */
bool task_enter_row(struct task *task, uint64_t id, struct bytes key, struct bytes value);
void task_leave_row(struct task *task);
/* The row that user code had when it crashed, for people. */
void task_page_show_row(const struct task_page *page, char out[TASK_TEXT_BYTES]);
/* Opened when it is needed first, and never closed: the process ends soon. */
struct skv_client *task_cluster(struct task *task);

/* ---- files (task_files.c); each ends the task when it fails ---- */

/* "KIND-NUMBER-ATTEMPT" in `out`, which is returned. */
const char *task_file_name(const struct task *task, const char *kind, char out[TASK_NAME_BYTES]);
FILE *task_create_file(struct task *task, const char *name);
/* Gives a new file or directory the owner of the work directory, and those of its permissions that
 * are in `modes`. Changes no permission if that would lock the submitter out. */
void task_share_like_work(const struct task *task, int fd, unsigned modes);
/* All workers see it when this returns, and will after a crash of any of them. takes `file`. */
void task_keep_file(struct task *task, const char *name, FILE *file);
/* Also true for a job with a work folder if it has an owner, because others could change a file. */
bool task_program_is_in_cluster(const struct task *task);
/* To read, and to run when `runs`. */
int task_open_file(struct task *task, const char *name, bool runs);
/* To write and read; it is gone with the process. */
int task_unnamed_file(struct task *task);

/* ---- sorted runs (task_runs.c); each ends the task when it fails ---- */

FILE *task_create_run(struct task *task, const char *name);
void task_keep_run(struct task *task, const char *name, FILE *file); /* takes `file` */
/* Ends the task; the map tasks of the worker that `run` is of, in "runs", have to run again. */
_Noreturn void task_lose_runs(struct task *task, const json_t *run, const char *why);

bool task_run_is_remote(const struct task *task, const json_t *run);

/* Opens runs, wherever they are. */
struct fetcher;
struct fetcher *fetcher_create(struct task *task); /* gives */
void fetcher_destroy(struct fetcher *fetcher);
/* A file that has the task's part of `run` as its part number *part. */
int fetcher_open(struct fetcher *fetcher, const json_t *run, uint32_t *part);

/* ---- the phases ---- */
void task_map(struct task *task);    /* task_map.c */
void task_reduce(struct task *task); /* task_reduce.c */
void task_commit(struct task *task); /* task_commit.c */

/* The path of a map task's input, or NULL if it reads rows. A file that needs decoding is given as
 * "encoded_file". */
const char *input_path(const struct task *task);
/* Every row of the task's input (input.c). `id` is for task_enter_row. */
typedef void (*input_row_fn)(void *context, uint64_t id, struct bytes key, struct bytes value);
void input_read(struct task *task, input_row_fn each, void *context);

#endif
