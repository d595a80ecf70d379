/* What a migration throttles by: the group's latency (raft/replica/strain.h) and its write rate.
 * One owner at a time. */
#ifndef SHARDKV_SERVICE_STRAIN_H
#define SHARDKV_SERVICE_STRAIN_H

#include "raft/runtime/node.h"
#include "raft/replica/strain.h"

#define WRITE_RATE_SPAN_NS (250 * NS_PER_MS)

/* How fast clients write. All zero: nothing is known yet. */
struct write_rate {
    uint64_t since_ns; /* 0: never measured */
    uint64_t since_bytes;
    uint64_t bytes_per_s;
};

/* `total_bytes` never decreases. Returns the rate of the last complete span. That is 0 for the
 * first span after a pause of STRAIN_REST_NS. */
uint64_t write_rate_update(struct write_rate *rate, uint64_t total_bytes, uint64_t now_ns);

#endif
