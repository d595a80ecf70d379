/* The changes of one commit: tentative records in the index, and the steps of its transaction. */
#ifndef GATEWAY_ETCD_LOG_BATCH_H
#define GATEWAY_ETCD_LOG_BATCH_H

#include "gateway/etcd/log/internal.h"

struct etcd_batch {
    struct etcd_keyspace *keyspace;
    struct etcd_head head;
    ARRAY(struct txn_step) steps;    /* the first is the condition on the head */
    ARRAY(struct etcd_value) values; /* by position */
    ARRAY(struct etcd_value *) wanted;
    ARRAY(struct buf) chunks; /* hold the steps' keys and records, and never grow */
    struct buf scratch;
    struct charge memory;
    size_t bytes;
    size_t growth_count; /* puts and grants */
    bool is_fence;
    /* Of the write that is being evaluated: */
    enum etcd_error error;
    bool has_revision;
};

/* The state before a write. */
struct etcd_batch_mark {
    struct etcd_head head;
    size_t step_count, value_count, wanted_count, bytes, growth_count;
};

void etcd_batch__init(struct etcd_batch *batch, struct etcd_keyspace *keyspace);
/* Suspends. Rolls back the index, unless the batch has been published. */
void etcd_batch__deinit(struct etcd_batch *batch);
struct etcd_batch_mark etcd_batch__begin_write(struct etcd_batch *batch);
void etcd_batch__undo(struct etcd_batch *batch, const struct etcd_batch_mark *mark); /* suspends */

/* Borrows `value`. The result is valid until the next step is added. */
struct txn_step *etcd_batch__step(struct etcd_batch *batch, enum txn_step_kind step,
                                  enum etcd_row_kind kind, uint64_t number, struct bytes value);
struct blob *etcd_batch__value(const struct etcd_batch *batch, uint64_t position); /* or NULL */
bool etcd_batch__has_changes(const struct etcd_batch *batch);
enum etcd_error etcd_batch__load_wanted(struct etcd_batch *batch); /* suspends */
/* Adds the head as the last step, so that the transaction returns its version. */
void etcd_batch__seal(struct etcd_batch *batch);
/* After the commit. `version` is the head's, or less. */
void etcd_batch__publish(struct etcd_batch *batch, uint64_t version);

#endif
