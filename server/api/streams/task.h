/* A task serves one call in short steps, and occupies no thread between them. Its steps never
 * overlap. Tasks whose steps wait for the network have a separate pool of threads, so they cannot
 * delay scans and watches. Accounts get fair shares of the threads, slots and memory.
 *
 * Flow control: a step produces at most one response, and the next step runs only after the stream
 * has accepted it. A task whose reader stalls is parked: it frees its read-ahead buffers and later
 * resumes from its cursor or token. */
#ifndef API_STREAMS_TASK_H
#define API_STREAMS_TASK_H

#include "base/limits/fair_queue.h"
#include "base/rpc/service.h"
#include "proto/generated/shardkv_api.h"
#include "server/api/streams/streams.h"

#include <stdatomic.h>
#include <sys/queue.h>

enum { TASK_RESPONSE_BYTES = 128 * 1024 }; /* a larger row or change is sent alone */
#define TASK_AGAIN UINT64_C(0)

struct task;

struct task_kind {
    size_t size; /* of the struct whose first member is the task */
    bool blocks;
    size_t token_bytes_max; /* that a request may have beyond the usual limit */
    /* Returns the time of the next step, which task_wake may bring forward. */
    uint64_t (*step)(struct task *task, uint64_t now_ns);
    void (*park)(struct task *task); /* may be NULL */
    /* Called once, even if no step has run. The library must not call task_wake afterwards. */
    void (*close)(struct task *task);
};
extern const struct task_kind API_SCAN_TASK, API_WATCH_TASK, API_DELETE_RANGE_TASK,
    API_SNAPSHOT_READ_TASK, API_SNAPSHOT_STREAM_TASK, API_INTERACT_TASK;

/* Costly activities, each with its own limit. */
enum task_slot {
    SLOT_SCAN,
    SLOT_CONSISTENT_SCAN,
    SLOT_DELETION,
    SLOT_SNAPSHOT_READ,
    SLOT_LARGE_SNAPSHOT,
    SLOT_KINDS
};

struct task {
    const struct task_kind *kind;
    struct api_streams *streams;
    struct api_client *client;
    struct rpc_stream *stream; /* one of these two is set */
    struct rpc_call *call;
    struct blob *owner; /* of `request` */
    struct bytes request;
    uint64_t deadline_ns;
    uint64_t account; /* set by task_start */

    /* Set by steps. */
    struct buf response;
    bool complete;    /* the call succeeds once `response` is sent */
    bool has_written; /* so a failure is not reported as "not executed" */
    bool close_blocks;
    uint64_t give_up_ns; /* of task_may_wait; a step that makes progress clears it */
    uint64_t expires_ns; /* a stalled reader then fails the call; initially UINT64_MAX */

    /* Private to task.c. */
    struct charge slot;
    struct charge buffers;  /* see task_reserve */
    struct charge memory;   /* of the task and its request */
    struct charge unsent;   /* of `response`, while the stream is full */
    uint32_t refusal_count; /* since the last response */
    bool ended;
    bool on_blocking_pool;
    uint64_t park_ns; /* 0: the reader is keeping up */
    struct rpc_timer *timer;
    /* The stream's thread fills these while inbox_code is SKV_PENDING. Otherwise it reads nothing. */
    struct blob *inbox;
    struct charge inbox_memory;
    atomic_int inbox_code;
    atomic_uint references;
    atomic_bool cancelled;
    bool scheduled; /* queued, running or closed; this and the rest are under the mutex */
    bool woken;
    TAILQ_ENTRY(task) all_link;
    struct fair_item item;
    struct charge thread; /* of the blocking pool */
    TAILQ_ENTRY(task) deferred_link;
};

/* Starts a task with the first eight fields of `model`, and takes its client. A stream's task becomes
 * the stream's user pointer, until task_cancel. Fails the call if the server is busy or stopping. */
void task_start(const struct task *model);
void task_cancel(struct task *task);
/* For a method with several requests. Pause the stream afterwards. NULL: the caller sends no more. */
void task_deliver(struct task *task, struct blob *request);
/* Any thread. `context` is the task. */
void task_wake(void *context);

/* The rest is for steps. */
/* Ends the call with an skv_code, and returns TASK_AGAIN. `text` may be NULL. */
uint64_t task_fail(struct task *task, int code, const char *text);
uint64_t task_fail_status(struct task *task, const struct rpc_status *status); /* of a stream */
/* The delivered request, valid until task_release_request lets the stream read the next one.
 * SKV_PENDING: none yet. SKV_BUSY: it exceeded the budget. SKV_INVALID: no more will come. */
int task_receive(struct task *task, struct bytes *request);
void task_release_request(struct task *task);
/* Whether the failure `code` is temporary, and the caller's deadline allows more waiting. */
bool task_may_wait(struct task *task, int code, uint64_t now_ns);
/* Replaces the task's slot. False: its account gets no more. Closing a task releases its slot. */
bool task_take_slot(struct task *task, enum task_slot slot);
void task_release_slot(struct task *task);
/* Sets the charge for what the steps and the library hold. False: it is unchanged. */
bool task_reserve(struct task *task, uint64_t bytes);
/* Call it before adding a row, so that a trailing cursor or token does not double a large buffer. */
void task_size_response(struct task *task, size_t payload_bytes);
/* After a slot or memory was refused: returns when to try again, or fails the call with `text`. */
uint64_t task_await_capacity(struct task *task, const char *text, uint64_t now_ns);

struct api_clients *api_streams_clients(const struct api_streams *streams);
struct skv_scan_options api_scan_options(const struct msg_api_scan_request *request);
bool api_interact_is_resolve(struct bytes message); /* quick for a message of any size */

/* The library expects NULL for an option that is not set. */
static inline const void *task_option(struct bytes field)
{
    return field.size > 0 ? field.data : NULL;
}

#endif
