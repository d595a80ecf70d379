/* Measures this replica's ranges for StatusResponse.range_stats. May read the disk. */
#ifndef SHARDKV_SERVICE_RANGES_RANGE_SURVEY_H
#define SHARDKV_SERVICE_RANGES_RANGE_SURVEY_H

#include "shardkv/machine/read/kv_sizes.h"
#include "shardkv/service/ranges/load_sampler.h"

struct range_survey {
    const struct kv_table *table; /* with a map */
    struct load_sampler *sampler;
    const struct kv_sizes *sizes; /* NULL: only the load is measured */
    uint64_t split_bytes;         /* as in StatusRequest */
    uint64_t seed;                /* chooses among the large ranges, if there are too many */
};

void range_survey_run(const struct range_survey *survey, struct buf *out);

#endif
