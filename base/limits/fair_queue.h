/* Orders waiting work so that accounts (budget.h) get equal shares of a thread. Not thread-safe.
 *
 * Each account's items keep their order. The next item belongs to the account that has been billed
 * least. An account earns no credit while it is idle. It keeps its debt until the others have caught
 * up, or a pop finds the queue empty. A zeroed queue is empty. Allocation cannot fail. */
#ifndef BASE_LIMITS_FAIR_QUEUE_H
#define BASE_LIMITS_FAIR_QUEUE_H

#include "base/containers/array.h"

#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

/* Embed it in the work, and set `account` and `context`. */
struct fair_item {
    uint64_t account;
    void *context;
    TAILQ_ENTRY(fair_item) link;
};

/* Operations take O(accounts with work or debt). */
struct fair_queue {
    ARRAY(struct fair_lane *) lanes;
    uint64_t clock; /* the bill of the account that was served last, before that item */
    size_t count;   /* of items; callers may read it */
};

/* Does not touch the items. */
void fair_queue_deinit(struct fair_queue *queue);
/* Borrows `item` until it is popped or removed. */
void fair_queue_push(struct fair_queue *queue, struct fair_item *item);
/* NULL: the queue is empty. It bills 1, so accounts take turns if the caller bills nothing. */
struct fair_item *fair_queue_pop(struct fair_queue *queue);
/* The same, but skips the accounts for which `is_ready` is false. NULL: no other has an item. */
typedef bool (*fair_ready_fn)(const void *context, uint64_t account);
struct fair_item *fair_queue_pop_ready(struct fair_queue *queue, fair_ready_fn is_ready,
                                       const void *context);
void fair_queue_remove(struct fair_queue *queue, struct fair_item *item);
/* Records what a popped item has cost, in any fixed unit, such as nanoseconds or bytes. */
void fair_queue_bill(struct fair_queue *queue, uint64_t account, uint64_t cost);

#endif
