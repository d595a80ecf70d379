/* Brings transactions over several shards to their end when their owner has not (proto/transaction.h): the leader of
 * each group looks after those that its shards have a part in. It asks the home what became of one, or tells the
 * others that it is done; each such command may come twice, from two leaders, and late.
 *
 * One thread, but for answers, after each of which `wake` is called, on a thread of rpc's. */
#ifndef SHARDKV_MOVE_TXN_SETTLER_H
#define SHARDKV_MOVE_TXN_SETTLER_H

#include "proto/config.h"
#include "base/rpc/rpc.h"
#include "shardkv/machine/kv_machine.h"

struct txn_settler;

struct txn_settler_options {
    uint64_t cluster_id;
    const struct clock *clock;
    struct rpc *rpc;
    uint64_t seed;
    void (*wake)(void *context); /* must not block */
    void *context;
};

struct txn_settler *txn_settler_create(const struct txn_settler_options *options); /* gives */
/* Waits for what is asked. NULL is fine. */
void txn_settler_destroy(struct txn_settler *settler);
/* As leader. `config`: the newest that is known. When to be called again, if nobody wakes; UINT64_MAX: not before
 * kv_machine_options.changed. */
uint64_t txn_settler_tick(struct txn_settler *settler, struct kv_machine *machine,
                          const struct config *config, uint64_t log_time_ms, uint64_t now_ns);

#endif
