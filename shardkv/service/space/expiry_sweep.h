/* The leader's background search for stale expiry index entries (machine/expiry_index.h). On other
 * replicas, the search does nothing. One thread. */
#ifndef SHARDKV_SERVICE_SPACE_EXPIRY_SWEEP_H
#define SHARDKV_SERVICE_SPACE_EXPIRY_SWEEP_H

#include "base/containers/array.h"
#include "raft/runtime/node.h"
#include "shardkv/machine/expiry_index.h"

#include <stdatomic.h>

struct expiry_sweep { /* the owner sets the first three fields, and zeroes the rest */
    struct node *node;
    struct kv_machine *machine;
    const atomic_bool *stop; /* all functions return soon after it is set */

    uint32_t shard;
    uint64_t shard_version; /* when its search began */
    struct expiry_search search;
    ARRAY(uint64_t) swept_versions; /* by shard: an unchanged shard is not searched again */
    uint32_t rested_ticks;
    uint64_t store_bytes;   /* the least since growth last started a round */
    uint64_t round_bytes;   /* of the entries that this round has dropped */
    uint64_t dropped_bytes; /* the same since the owner last zeroed it */
};

/* Call it once a second, with the size of the store's files. It does little unless it finds many
 * stale entries. */
void expiry_sweep_tick(struct expiry_sweep *sweep, uint64_t store_bytes);
/* Searches all shards now. */
void expiry_sweep_all(struct expiry_sweep *sweep);
/* On the leader, proposes a command that changes no key and that every release can apply. */
void expiry_sweep_advance_time(struct expiry_sweep *sweep);
void expiry_sweep_deinit(struct expiry_sweep *sweep);

#endif
