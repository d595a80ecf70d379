/* What the files of the dispatcher share.
 *
 * A session's turn is the next few requests of its queue. A batch is the turns that run in one
 * transaction. A session has one turn at a time, which keeps a pipeline in order.
 *
 *   IDLE --session.c--> WAITING --scheduler.c--> RUNNING --batch.c--> IDLE
 *                          ^                        |
 *                          '---blocking.c--- PARKED <' */
#ifndef REDIS_DISPATCH_INTERNAL_H
#define REDIS_DISPATCH_INTERNAL_H

#include "base/containers/array.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/activity/trace.h"
#include "gateway/redis/commands/blocking.h"
#include "gateway/redis/dispatch/gathering.h"
#include "gateway/redis/dispatch/session.h"
#include "gateway/redis/storage/accounting.h"

#include <sys/queue.h>

enum session_phase { SESSION_IDLE, SESSION_WAITING, SESSION_RUNNING, SESSION_PARKED };

enum { BATCH_REQUESTS_MAX = 896, BATCH_BYTES_MAX = 1024 * 1024 };

struct request_queue {
    struct request *first;
    struct request *last;
    size_t count;
    size_t bytes;
};

/* What the interests of one list share. A long list is freed gradually, after its session has left. */
struct interest_owner {
    struct session_state *state; /* NULL once the list has been removed */
    size_t bytes;                /* its part of state->interest_bytes */
    uint32_t
        wake_count; /* its blocked session has left, and may have ignored elements for so many */
    struct charge charge;
};

/* A session's interest in a key, for WATCH or for a blocking command. */
struct interest {
    TAILQ_ENTRY(interest) link;
    struct interest *next; /* of the same session and purpose */
    struct interesting_key *key;
    struct interest_owner *owner;
    struct wait_line *line; /* NULL for WATCH */
    uint64_t version;       /* for WATCH */
};

struct interesting_key {
    TAILQ_HEAD(interest_list, interest) interests; /* those that are in no line */
    LIST_HEAD(, wait_line) lines;
    size_t blocked_count;
    uint32_t db;
    struct bytes name;
};

/* A key that a turn writes. */
struct turn_key {
    uint64_t hash;        /* also of the user */
    struct batch *holder; /* NULL unless it is in the scheduler's table */
    LIST_ENTRY(turn_key) link;
};

struct turn {
    uint64_t groups; /* of its keys (placement.h) */
    size_t key_count;
    size_t request_count;
    size_t bytes;
    bool writes; /* or reads a key on which clients are blocked, which are served first */
    bool blind;  /* all its commands write without reading */
    bool alone;
    struct held_turns *peers; /* with which it may start; or NULL */
    struct gathered_turn gathered;
    /* The results of the current run. */
    size_t done_count;
    uint64_t running_number; /* of the request that has started last */
    uint32_t db;
};

struct block {
    struct block_request request;

    struct interest *interests; /* not NULL while the session is blocked */
    struct buf arguments;       /* the rewrites that the request points into */
    size_t watched_offset;      /* in request.keys; the later ones have no interest yet */
    struct event *next_keys;    /* adds those */
    struct charge charge; /* for request.keys, and for the interests that are still to be added */
    struct event *timer;
    uint64_t deadline_ms;
    uint64_t number; /* lower for sessions that blocked earlier */
    bool woken;      /* a key may have changed since the current run began */
    bool canceled; /* it ends with `error`, or with a null reply, unless the current run succeeds */
    char *error;
};

struct multi {
    bool open;
    bool refused;       /* a command could not be queued */
    bool watch_touched; /* a watched key that was absent is known to have changed */
    struct request_queue queue;
    struct interest *watches;
    const struct request *inline_first; /* while an inline transaction runs: its first command */
};

/* A session's subscribe commands that have not completed. */
struct subscribing {
    LIST_ENTRY(session_state) link;
    size_t count;
    bool is_awaited;
    bool is_overdue; /* a publisher has stopped waiting for them, so no further one waits */
};

struct session_state {
    struct session session; /* first, so that a session's pointer is its state's */
    enum session_phase phase;
    struct loop_task advance;
    struct request_queue queue;
    struct reply reply;
    TAILQ_ENTRY(session_state) link; /* held, in the scheduler's queue, or in a batch */
    LIST_ENTRY(session_state) connected_link;
    struct turn turn;
    ARRAY(struct turn_key) keys; /* of the turn */
    size_t solo_count;           /* the next so many requests each get a transaction of their own */
    bool is_split;               /* its shared batch met a lock, so its next turn runs alone */
    char *abort_error;           /* the reply to the requests that are marked as aborted */
    size_t interest_bytes;
    struct charge charge;  /* for its requests and idle buffers */
    size_t reserved_bytes; /* for the request that is being parsed */
    struct multi multi;
    struct block block;
    struct subscribing subscribing;
    struct trace trace;
};

struct batch {
    TAILQ_HEAD(, session_state) sessions;
    struct store *store;
    size_t request_count;
    size_t bytes;
    struct batch_class *class;
    struct hot_set *hot_set; /* whose grant it uses, or NULL */
    size_t key_count;
    uint64_t groups; /* of the keys that its turns name, and of those that it has used */
    uint64_t opened_ms;
    uint64_t pass; /* of the scheduler; the batch accepts turns only during that pass */
    bool writes;
    bool alone;
    bool is_split;   /* as its session was */
    bool is_awaited; /* a turn waits for it to end */
    /* The request that is running, if any. */
    struct session_state *current_state;
    struct request *current;
    struct tx *tx;
    int64_t abandoned_ns; /* the fiber's time when its client was first seen to have closed, or 0 */
};

/* ---- session.c ---- */
extern struct session_totals session__totals;
extern LIST_HEAD(session_list, session_state) session__connected; /* until session_close */
void request_queue_push(struct request_queue *queue, struct request *request); /* takes */
struct request *request_queue_pop(struct request_queue *queue);                /* gives */
void session__set_phase(struct session_state *state, enum session_phase phase);
/* Sends state->reply as the replies to the first `count` requests, and makes the session idle. */
void session__complete(struct session_state *state, size_t count);
/* Answers the first request, which was not executed, with an error. */
void session__refuse(struct session_state *state, const char *error);
/* For tx_cleanup. Frees the reply of a failed run, which is no longer charged. */
void session__end_run(void *context, bool committed);

/* ---- subscribe_order.c ---- */
/* For each request that enters or leaves a session's queue. The first also numbers it. */
void subscribe_order__add(struct session_state *state, struct request *request);
void subscribe_order__remove(struct session_state *state, const struct request *request);
/* The session may have blocked. */
void subscribe_order__notify(struct session_state *state);
/* For struct session_dispatcher. */
void subscribe_order__await(const struct session *publisher, struct bytes name,
                            bool is_shard_channel);

/* ---- held_turns.c ---- */
/* Passes the session's new turn to scheduler_enqueue, now or after a short wait. */
void held_turns_add(struct session_state *state);
void held_turns_note_start(struct turn *turn);
void held_turns_note_end(struct turn *turn);

/* ---- scheduler.c ---- */
/* Forms the session's turn, and queues it. The first request must be valid. */
void scheduler_submit(struct session_state *state);
void scheduler_enqueue(struct session_state *state); /* for held_turns.c */
/* Moves a waiting turn to the front. */
void scheduler_prioritize(struct session_state *state);
void scheduler_release(struct batch *batch);
/* Checks the waiting turns again, never inside this call. */
void scheduler_review(void);
/* For struct turn_key. `hash` is the key's layout_hash. */
uint64_t scheduler_key_hash(const struct store *store, uint64_t hash);

/* ---- hot_sets.c ---- */
/* False: the turn must wait for a grant. Otherwise *granted is NULL, or the set whose grant it uses. */
bool hot_sets_admit(const struct session_state *state, struct hot_set **granted);
void hot_set_add_batch(struct hot_set *set, struct batch *batch);
struct batch *hot_set_batch(const struct hot_set *set); /* the last one of this pass, or NULL */
void hot_sets_end_pass(void);
bool hot_set_guess(const void *set, uint64_t hash, struct bytes *head); /* a tx_guess_fn */
void hot_set_note_change(struct hot_set *set, const struct object *object);
void hot_sets_end_batch(const struct batch *batch, const struct tx_result *result);

/* ---- batch.c ---- */
void batch_run(void *context); /* a fiber; takes the batch */
/* The request gets this error instead of running again. */
void batch_abort_request(struct session_state *state, struct request *request, const char *error);

/* ---- outage.c ---- */
/* Suspends. Aborts the requests that name an unavailable key. False: there is none. */
bool outage_abort_affected(struct batch *batch, const char *error);

/* ---- interest.c ---- */
struct interesting_key *interest_find_key(uint32_t db, struct bytes name); /* or NULL */
size_t interest_cost(struct bytes name);
/* Adds it to `list`, and charges that cost, which the caller must have reserved. */
struct interest *interest_add(struct interest **list, struct session_state *state, uint32_t db,
                              struct bytes name);
/* Counts memory towards --client-memory until the list is removed. */
void interest_count_bytes(struct interest_owner *owner, size_t size);
void interest_remove_all(struct interest **list);
/* Notifies the sessions that this gateway has committed a change. */
void interest_notify(const struct object *object);

/* ---- blocking.c ---- */
/* For struct session_dispatcher. */
void block_reserve_keys(struct call *call, const struct bytes *keys, size_t count);
/* After a committed run in which the first request called call_block. */
void block_park(struct session_state *state);
void block_wake(struct session_state *state);
/* As block_wake, but only once it has an interest in each of its keys. */
void block_recheck(struct session_state *state);
/* Ends the command with `error`, or with a null reply. False: the session is not blocked. */
bool block_cancel(struct session_state *state, const char *error);
void block_clear(struct session_state *state);

/* ---- wait_lines.c ---- */
/* For a new interest. False: the session must read the key again, because it may have missed a change. */
bool wait_line_join(struct interest *interest);
void wait_line_leave(struct interest *interest);
/* The session's turn was split. If it is blocked, this wakes the clients that it has replaced. */
void wait_lines_bypass(const struct session_state *state);
void wait_lines_notify(const struct interesting_key *key, const struct object *object);

/* ---- multi.c ---- */
bool multi_is_start(const struct request *request);
/* Caching clients wrap each read in MULTI and EXEC. If all of that has arrived, it can run *inline*,
 * as part of a longer turn. Returns its number of requests, or 0 if it cannot. */
size_t multi_inline_count(const struct session_state *state, const struct request *first);
bool multi_is_exec(const struct request *request);
void multi_prefetch(struct tx *tx, const struct session_state *state);
/* After a turn. If it saw a watched key that was absent, EXEC fails even once that is absent again. */
void multi_note_reads(const struct tx *tx, struct multi *multi);
/* Ends MULTI, and forgets the watched keys. */
void multi_clear(struct session_state *state);

#endif
