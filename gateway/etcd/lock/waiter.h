/* A call on a lock or election. Its *candidates* are the keys "NAME/...", and the one that was
 * created first holds the lock. A waiter runs in steps, and has no fiber while it waits. */
#ifndef GATEWAY_ETCD_LOCK_WAITER_H
#define GATEWAY_ETCD_LOCK_WAITER_H

#include "gateway/etcd/transport/call.h"
#include "gateway/etcd/watch/feed.h"

#include <sys/queue.h>

struct waiter;
/* Suspends. It runs again at once, unless it calls waiter_await or waiter_end. */
typedef void (*waiter_step_fn)(struct waiter *waiter);

struct waiter {
    struct subscriber subscriber;
    struct etcd_call *call;
    struct etcd_keyspace *keyspace;
    struct etcd_keys candidates;
    struct etcd_record found; /* by waiter_find; zeroed if there is none */
    int64_t changed_revision; /* of the change that ended the wait; 0: unknown */
    struct message_arena arena;

    waiter_step_fn step;
    struct buf found_key;
    struct charge charge;
    STAILQ_ENTRY(waiter) link;
    bool is_running;
};

/* Returns a zeroed struct of `size` bytes that starts with a waiter. The first step runs later.
 * NULL: it has refused the call. */
void *waiter_start(struct etcd_call *call, struct bytes name, size_t size, waiter_step_fn step);
/* The next step runs when `keys` change after `revision`, or the call is canceled. It may run earlier.
 * Call it after waiter_find. */
void waiter_await(struct waiter *waiter, struct etcd_keys keys, int64_t revision);
/* The waiter is freed when the step returns. */
void waiter_end(struct waiter *waiter, struct etcd_status status);

/* Suspends. ETCD_STOPPED: the call is canceled. */
enum etcd_error waiter_sync(const struct waiter *waiter);
/* Suspends. Finds the last candidate that was created before `before`, or with 0 the holder.
 * False: the revision is no longer stored. */
bool waiter_find(struct waiter *waiter, int64_t revision, int64_t before);

/* etcd's own services pass on the errors of their requests with the code UNKNOWN. */
struct etcd_status lock_failure(const char *message);
struct etcd_status lock_status_of(enum etcd_error error);

void etcd_election_handle_leader(struct etcd_call *call, const void *request);
void etcd_election_handle_observe(struct etcd_call *call, const void *request);

#endif
