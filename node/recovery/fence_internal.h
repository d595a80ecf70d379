/* What fence.c and exchange.c share. */
#ifndef NODE_RECOVERY_FENCE_INTERNAL_H
#define NODE_RECOVERY_FENCE_INTERNAL_H

#include "node/recovery/fence.h"
#include "node/recovery/record.h"
#include "node/recovery/recovery_internal.h"

struct fence {
    struct agent *agent;
    /* The main thread's: */
    struct routine *routine;
    json_t *superseded;    /* instance IDs, from the first `enforced_count` records */
    size_t enforced_count; /* records are never removed */
    size_t saved_count;
    uint64_t enforced_ns;
    /* The routine's: */
    struct rpc *plaintext_rpc; /* only if the agent has none, and a lost machine needs it */
    json_t *due_ns;            /* by address: the time of the next call */

    pthread_mutex_t mutex; /* guards the rest; no value is shared with another owner */
    uint64_t cluster_uid;  /* 0: the node is not ready for calls */
    bool is_running;       /* it has started its replicas */
    bool has_moved;        /* its address is not registered */
    json_t *records;
    json_t *members;  /* the addresses of the nodes; NULL: not known */
    json_t *polled;   /* the addresses to ask for records */
    json_t *moved;    /* fence_moved_nodes */
    json_t *unfenced; /* as keys: the lost machines that run, and do not accept the records */
};

/* exchange.c */
/* Asks all of `polled`. Blocks for a few seconds if they do not answer. */
void fence__exchange_at_start(struct fence *fence);
/* Starts `routine`. */
int fence__start_exchanges(struct fence *fence) MUST_USE;
/* gives the keys of an object. */
json_t *fence__keys(json_t *object);

#endif
