/* Evaluates the load samples of one range. Pure. */
#ifndef SHARDKV_SERVICE_RANGES_RANGE_LOAD_H
#define SHARDKV_SERVICE_RANGES_RANGE_LOAD_H

#include "proto/ranges/range_stats.h"
#include "shardkv/service/ranges/load_sampler.h"

/* Sets the loads, the order and the keys SPLIT_BY_LOAD and SPLIT_AHEAD. The keys borrow from the
 * samples, which are reordered, and from `storage`. The second key may be outside the range. */
void range_load_evaluate(struct load_samples samples, struct buf *storage, struct range_stats *out);

#endif
