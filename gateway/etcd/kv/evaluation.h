/* One attempt to answer a request, and the memory of its reply. The first error is kept, and stops
 * further work. In a fiber, all functions that take an evaluation may suspend. */
#ifndef GATEWAY_ETCD_KV_EVALUATION_H
#define GATEWAY_ETCD_KV_EVALUATION_H

#include "gateway/etcd/log/write.h"
#include "gateway/etcd/transport/call.h"

struct evaluation {
    struct etcd_call *call;
    struct etcd_keyspace *keyspace;
    struct etcd_batch *batch; /* NULL for a read */
    uint64_t epoch;
    int64_t revision; /* the newest, including its own changes */
    int64_t compacted;
    struct message_arena arena;
    ARRAY(void *) long_lists;        /* the arena would zero them without yielding */
    ARRAY(struct etcd_value) values; /* that the reply needs */
    ARRAY(struct bytes *) targets;   /* their places in the reply */
    struct charge charge;
    uint64_t bytes;
    enum etcd_error error;
    /* For a read: ranges give a struct deferred_range. Without it, a large one lacks memory. */
    bool defers_rows;
    /* The caller notices by itself if a compaction has removed rows from its revision. */
    bool outlives_compaction;
    /* Another attempt, in a fiber, may avoid the error. */
    bool lacks_value, lost_snapshot;
};

/* Discards the previous attempt, if any. */
void evaluation_begin(struct evaluation *evaluation, struct etcd_call *call,
                      struct etcd_batch *batch);
void evaluation_deinit(struct evaluation *evaluation);
/* Accepts ETCD_OK. Like the other functions that return bool, it returns false after any error. */
bool evaluation_note(struct evaluation *evaluation, enum etcd_error error);
bool evaluation_charge(struct evaluation *evaluation, uint64_t bytes); /* never suspends */
/* Zeroed memory for the reply. It succeeds even if the charge fails. */
void *evaluation_alloc(struct evaluation *evaluation, size_t size);
/* An index that has the state at `revision`, or NULL after an error. */
const struct etcd_index *evaluation_index(struct evaluation *evaluation, int64_t revision);
/* The caller has charged the values. */
bool evaluation_load(struct evaluation *evaluation, struct etcd_value *values, size_t count);
/* Loads the reply's values, or has the batch load them. Then evaluation_fill puts them in place. */
void evaluation_request_values(struct evaluation *evaluation);
void evaluation_fill(struct evaluation *evaluation);

#endif
