/* A sample of the keys that this replica has recently served: about 200 per second, at any load.
 *
 * Samples have keys instead of shard numbers, so they stay valid across splits and migrations.
 * Nothing is sampled before the first load_sampler_copy. Any thread. */
#ifndef SHARDKV_SERVICE_RANGES_LOAD_SAMPLER_H
#define SHARDKV_SERVICE_RANGES_LOAD_SAMPLER_H

#include "base/bytes.h"
#include "base/clock.h"

enum { LOAD_WINDOW_S = 10 };

struct load_sample {
    struct blob *key;
    uint64_t at_ns;
    uint64_t number; /* increases with time */
    uint64_t weight; /* the operations that it stands for */
    uint32_t shard;  /* for the owner of a copy */
    bool is_write;
};

struct load_samples {
    struct load_sample *items;
    size_t count;
};

struct load_sampler;

struct load_sampler *load_sampler_create(const struct clock *clock); /* gives */
void load_sampler_destroy(struct load_sampler *sampler);

/* Counts a checked block that was answered. `results` may be empty if all operations succeeded. */
void load_sampler_add_block(struct load_sampler *sampler, struct bytes block, struct bytes results);
void load_sampler_add_scan(struct load_sampler *sampler, struct bytes first_key, uint32_t rows);
/* Whether an operation with this result used the shard's rows. */
bool load_counts_result(int error);

/* gives the samples of the last LOAD_WINDOW_S, in no order. */
struct load_samples load_sampler_copy(struct load_sampler *sampler);
void load_samples_free(struct load_samples samples);

#endif
