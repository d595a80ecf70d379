/* The median of the controllers' wall clocks, for programs of this project that must agree on the
 * time. Any thread. */
#ifndef CLIENT_CLUSTER_CLOCK_H
#define CLIENT_CLUSTER_CLOCK_H

#include "client/shardkv.h"

#include <stdint.h>

/* Bounds on that Unix time minus this machine's monotonic clock. They differ by about a round trip.
 * With an even number of answers, they include both middle clocks. */
struct clock_offset {
    int64_t low_ns;
    int64_t high_ns;
};

/* Blocks until all controllers have answered, or for `timeout_ms`. `level` gets their enum node_level.
 * If no majority has reported its time, it returns SKV_UNAVAILABLE. */
int client_read_clock(struct skv_client *client, uint32_t timeout_ms, struct clock_offset *out,
                      uint32_t *level);

#endif
