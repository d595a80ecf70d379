/* Predicts the key that a sequential writer will reach. Pure. */
#ifndef SHARDKV_SERVICE_RANGES_KEY_FORECAST_H
#define SHARDKV_SERVICE_RANGES_KEY_FORECAST_H

#include "shardkv/service/ranges/load_sampler.h"

/* Returns a short key that the writer reaches about `lead_ns` after its last sample, or an empty one
 * if there is none. `writes` has at least three samples, in time order. The key is in `storage`. */
struct bytes key_forecast(struct load_samples writes, uint64_t lead_ns, struct buf *storage);

#endif
