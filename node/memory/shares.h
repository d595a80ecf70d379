/* Divides a node's --memory among its processes. Only the shares of the node and its data replicas depend on placement,
 * because only they can apply a new one without a restart. No state. */
#ifndef NODE_MEMORY_SHARES_H
#define NODE_MEMORY_SHARES_H

#include <stdint.h>

/* In bytes. */
struct memory_shares {
    uint64_t node;
    uint64_t controller;
    uint64_t gateway; /* of all gateways together */
    uint64_t backups;
    uint64_t replica; /* of each */
};

/* All but `replica`. */
struct memory_shares memory_shares_default(uint64_t total_bytes);
/* Gives the rest to the data replicas, and reduces the node's share if they need more. Returns by how much the minimum shares exceed the total. */
uint64_t memory_shares_fill(struct memory_shares *shares, uint64_t total_bytes,
                            uint32_t replica_count);

#endif
