#include "gateway/redis/commands/server/thresholds.h"

struct encoding_thresholds encoding_thresholds = {
    .stream_node_max_entries = 100,
    .hll_sparse_max_bytes = 3000,
};
