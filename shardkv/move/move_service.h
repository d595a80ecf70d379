/* The source's side of moves: the service ShardMove of proto/peer.proto. Answered by the leader; Open and Totals after
 * a ReadIndex, so that a deposed leader does not speak for the group; HandOver and Drop through the log. Reading rows
 * is the worker's. And Count, which every replica answers, from its own disk.
 *
 * Threads: handlers on rpc threads; answers on the apply thread, the loop thread and the worker. */
#ifndef SHARDKV_MOVE_MOVE_SERVICE_H
#define SHARDKV_MOVE_MOVE_SERVICE_H

#include "base/threads/worker.h"
#include "raft/runtime/node.h"
#include "base/rpc/rpc.h"
#include "shardkv/machine/kv_machine.h"
#include "shardkv/service/checksum/comparison.h"
#include "shardkv/service/service.h"

struct move_service;

struct move_service_options {
    uint64_t cluster_id;
    uint64_t group_id;
    const struct clock *clock; /* NULL: nobody is asked to give way to programs */
    struct node *node;
    struct kv_machine *machine;
    struct worker *worker; /* reads what is asked for, and counts what programs wait for */
    struct worker *
        counter; /* counts shards that are served on, but for `moves limit max`; NULL: `worker` does */
    struct comparer *comparer;
    struct kv_service *status; /* is told what moves wait for, and whom to slow down; may be NULL */
};

enum {
    MOVE_TOTALS_KEPT = 256, /* totals of frozen shards, so that to ask again costs nothing */
    MOVE_SCAN_ROWS = 8192,  /* rows counted before others get their turn */
};

#define MOVE_COUNT_TIMEOUT_NS (60 * NS_PER_S) /* for another replica to count a shard */

struct move_service *move_service_create(const struct move_service_options *options); /* gives */
int move_service_add_methods(struct move_service *service, struct rpc_server *server) MUST_USE;
/* After the node and the server have stopped and the worker and the comparer are gone. */
void move_service_destroy(struct move_service *service);

#endif
