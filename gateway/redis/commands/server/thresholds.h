/* The parameters of CONFIG SET that affect what commands store. All users share them. */
#ifndef REDIS_COMMANDS_SERVER_THRESHOLDS_H
#define REDIS_COMMANDS_SERVER_THRESHOLDS_H

#include <stdint.h>

struct encoding_thresholds {
    int64_t stream_node_max_entries; /* any value that is not negative */
    int64_t hll_sparse_max_bytes;
};

extern struct encoding_thresholds encoding_thresholds;

#endif
