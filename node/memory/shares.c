/* See shares.h. */
#include "node/memory/shares.h"

#include "base/min_max.h"
#include "cluster/placement/topology.h"

#define MIB              (UINT64_C(1) << 20)
#define SERVER_BYTES_MIN (96 * MIB)  /* the program, and one request of the largest size */
#define RUNNER_BYTES_MIN (128 * MIB) /* such values in both the journal and a backup */

struct memory_shares memory_shares_default(uint64_t total_bytes)
{
    /* Larger machines gain more from the replicas' caches than from buffers for clients. */
    uint64_t sixteenth = total_bytes / 16;
    uint64_t frontend = max_of(min_of(3 * sixteenth, sixteenth + 256 * MIB), SERVER_BYTES_MIN);
    return (struct memory_shares){
        .node = frontend,
        .gateway = min_of(max_of(total_bytes / 4, SERVER_BYTES_MIN), 4096 * MIB),
        .controller = min_of(max_of(3 * sixteenth / 2, SERVER_BYTES_MIN), 4096 * MIB),
        .backups = min_of(max_of(sixteenth, RUNNER_BYTES_MIN), 1024 * MIB),
    };
}

uint64_t memory_shares_fill(struct memory_shares *shares, uint64_t total_bytes,
                            uint32_t replica_count)
{
    uint64_t used = shares->node + shares->controller + shares->gateway + shares->backups;
    uint64_t rest = total_bytes - min_of(used, total_bytes);
    shares->replica = max_of(rest / max_of(replica_count, 1), TOPOLOGY_REPLICA_BYTES_MIN);
    used += replica_count * shares->replica;
    uint64_t missing = used - min_of(used, total_bytes);
    uint64_t from_node = min_of(missing, shares->node - SERVER_BYTES_MIN);
    shares->node -= from_node;
    return missing - from_node;
}
