/* Transactions that read a snapshot instead of the cluster's current state. They write nothing, not
 * even to resolve an intent or to delete an expired key. */
#ifndef REDIS_STORAGE_FROZEN_H
#define REDIS_STORAGE_FROZEN_H

#include "gateway/redis/storage/tx.h"

struct frozen_source {
    int64_t now_ms; /* decides what has expired */
    /* Sets values that last until the run ends; empty for absent rows. It may suspend or abort. */
    void (*read)(void *context, struct tx *tx, const struct bytes *row_keys, size_t count,
                 struct bytes *values);
    void *context;
};

/* Suspends. As tx_run; the body may still run again after a wait for memory. False: see `error`. */
bool tx_run_frozen(struct store *store, const struct frozen_source *source, tx_body_fn body,
                   void *context, char error[STORE_ERROR_BYTES]);

#endif
