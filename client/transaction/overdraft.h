/* A leader sees only one part of a cross-shard or large transaction. At a full quota or disk it
 * refuses a part that grows, even if the other parts free more. The client then reads the rows, and
 * repeats the transaction with CLIENT_OVERDRAFT if it does not grow as a whole. */
#ifndef CLIENT_TRANSACTION_OVERDRAFT_H
#define CLIENT_TRANSACTION_OVERDRAFT_H

#include "client/client_internal.h"

struct ended_txn {
    struct skv_client *client;
    struct request_id request;
    uint32_t manner;
    uint64_t deadline_ns;
    struct skv_result result;
    skv_done_fn done;
    void *context;
};

/* Calls `done` once: now, after client__txn_restart, or after that repetition, for which
 * it takes what *packed holds. */
void client__txn_deliver(const struct ended_txn *txn, struct buf *packed);

#endif
