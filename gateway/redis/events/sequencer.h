/* Restores the order of a commit's records, which arrive from several shards.
 *
 * Records leave in the order of their arrival, except that each one first lets its predecessors go: the
 * earlier records of its commit and of its key. While a commit is incomplete, the whole queue waits. That
 * wait has a deadline, because the subscriber may not read every key. No function suspends. */
#ifndef REDIS_EVENTS_SEQUENCER_H
#define REDIS_EVENTS_SEQUENCER_H

#include "base/containers/hash_table.h"
#include "gateway/redis/storage/event_row.h"

#include <sys/queue.h>

enum { SEQUENCER_WAIT_MS = 500 };

struct arrival {
    uint64_t txn;
    uint64_t arrived_ms;
    uint64_t unix_ms; /* of its commit */
    uint32_t db;
    struct bytes key;
    struct event_record record;

    /* The sequencer's: */
    TAILQ_ENTRY(arrival) link;
    struct arriving_commit *commit; /* NULL: it has no predecessors there */
    struct arrival *previous_of_key;
    struct arrival *next_of_key;
    bool was_first;
};

struct sequencer {
    TAILQ_HEAD(, arrival) queue;
    struct hash_table commits; /* those with queued records */
    struct hash_table last_of_key;
    size_t bytes; /* of its memory */
};

void sequencer_init(struct sequencer *sequencer);
void sequencer_deinit(struct sequencer *sequencer);
void sequencer_add(struct sequencer *sequencer, const struct arrival *arrival); /* copies it */
/* Gives the next record, for `free`. NULL: none can leave before *due_ms, which is UINT64_MAX if the
 * queue is empty. */
struct arrival *sequencer_next(struct sequencer *sequencer, uint64_t now_ms, uint64_t *due_ms);

#endif
