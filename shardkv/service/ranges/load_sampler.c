/* See load_sampler.h. A request that is not sampled costs one atomic subtraction. */
#include "shardkv/service/ranges/load_sampler.h"

#include "base/assert.h"
#include "base/rng.h"
#include "proto/answered.h"
#include "proto/keys/key_conventions.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

enum {
    SAMPLES_PER_S = 200,
    SAMPLES_MAX = 2 * SAMPLES_PER_S * LOAD_WINDOW_S,
    SAMPLE_KEY_BYTES_MAX = 1024,
    BLOCK_SAMPLES_MAX = 16,
    PERIOD_SAMPLES = 64,   /* after these, or a second, the stride adapts */
    STRIDE_GROWTH_MAX = 4, /* so that a short burst does not stop the sampling */
    SCAN_ROWS_PER_OPERATION = 10,
    SCAN_ROWS_COUNTED_MAX = 200, /* so that a backup or an export heats no range */
};

struct load_sampler {
    const struct clock *clock;
    atomic_bool is_on;
    _Atomic int64_t countdown; /* operations until the next sample */
    pthread_mutex_t mutex;     /* guards the rest */
    struct rng rng;
    uint64_t stride; /* the mean number of operations per sample */
    struct {
        uint64_t began_ns, samples, operations;
    } period;
    uint64_t sample_count;
    struct load_sample *ring; /* [SAMPLES_MAX] */
};

/* The samples to take from one request. */
struct draw {
    uint64_t count;
    uint64_t weight; /* of each */
    uint64_t at_ns;
    struct rng rng;
};

struct load_sampler *load_sampler_create(const struct clock *clock)
{
    struct load_sampler *sampler = mem_calloc(1, sizeof(*sampler));
    sampler->clock = clock;
    sampler->stride = 1;
    atomic_init(&sampler->countdown, 1);
    rng_init(&sampler->rng, 1);
    pthread_mutex_init(&sampler->mutex, NULL);
    return sampler;
}

void load_sampler_destroy(struct load_sampler *sampler)
{
    load_samples_free(
        (struct load_samples){sampler->ring, sampler->ring != NULL ? SAMPLES_MAX : 0});
    pthread_mutex_destroy(&sampler->mutex);
    free(sampler);
}

static void adapt_stride(struct load_sampler *sampler, uint64_t now_ns)
{
    uint64_t elapsed_ms = (now_ns - sampler->period.began_ns) / NS_PER_MS + 1;
    if (elapsed_ms < 1000 && sampler->period.samples < PERIOD_SAMPLES) {
        return;
    }
    uint64_t wanted = sampler->period.operations * 1000 / elapsed_ms / SAMPLES_PER_S + 1;
    uint64_t max = sampler->stride * STRIDE_GROWTH_MAX;
    sampler->stride = wanted < max ? wanted : max;
    sampler->period.began_ns = now_ns;
    sampler->period.samples = 0;
    sampler->period.operations = 0;
}

static struct draw draw_samples(struct load_sampler *sampler, uint32_t operations, uint32_t keys)
{
    struct draw draw = {0};
    if (keys == 0 || atomic_fetch_sub_explicit(&sampler->countdown, operations,
                                               memory_order_relaxed) > (int64_t)operations) {
        return draw;
    }
    pthread_mutex_lock(&sampler->mutex);
    int64_t countdown = atomic_load(&sampler->countdown);
    if (countdown <= 0) { /* else another thread was faster */
        uint64_t due = 1 + (uint64_t)-countdown / sampler->stride;
        uint64_t passed = (due - 1) * sampler->stride;
        draw.count = due < keys ? due : keys;
        draw.count = draw.count < BLOCK_SAMPLES_MAX ? draw.count : BLOCK_SAMPLES_MAX;
        ASSERT(draw.count > 0);
        draw.weight = (due * sampler->stride + rng_below(&sampler->rng, draw.count)) / draw.count;
        draw.at_ns = clock_now_ns(sampler->clock);
        rng_init(&draw.rng, rng_next(&sampler->rng));
        sampler->period.samples += draw.count;
        sampler->period.operations += due * sampler->stride;
        adapt_stride(sampler, draw.at_ns);
        /* A fixed gap could always hit the same step of an application's loop. */
        uint64_t gap = rng_between(&sampler->rng, 1, 2 * sampler->stride - 1);
        atomic_fetch_add(&sampler->countdown, (int64_t)(passed + gap));
    }
    pthread_mutex_unlock(&sampler->mutex);
    return draw;
}

static void record(struct load_sampler *sampler, const struct draw *draw, struct bytes key,
                   bool is_write)
{
    key = key_conventions_split_key(key);
    key.size = key.size < SAMPLE_KEY_BYTES_MAX ? key.size : SAMPLE_KEY_BYTES_MAX;
    pthread_mutex_lock(&sampler->mutex);
    struct load_sample *sample = &sampler->ring[sampler->sample_count % SAMPLES_MAX];
    blob_unref(sample->key);
    *sample = (struct load_sample){.key = blob_copy(key),
                                   .at_ns = draw->at_ns,
                                   .number = sampler->sample_count++,
                                   .weight = draw->weight,
                                   .is_write = is_write};
    pthread_mutex_unlock(&sampler->mutex);
}

bool load_counts_result(int error)
{
    return error == 0 || error == ERR_NOT_FOUND || error == ERR_VERSION_MISMATCH;
}

void load_sampler_add_block(struct load_sampler *sampler, struct bytes block, struct bytes results)
{
    struct block_reader operations;
    if (!sampler->is_on || block_open(block, &operations) != 0) {
        return;
    }
    uint32_t count = operations.header.count;
    struct draw draw = draw_samples(sampler, count, count);
    struct reader answers = {0};
    uint32_t answer_count = 0;
    if (draw.count == 0 ||
        (results.size > 0 && results_open(results, &answers, &answer_count) != 0)) {
        return;
    }
    uint64_t next = 0;
    for (uint64_t i = 0; i < draw.count; i++) {
        uint64_t pick =
            rng_between(&draw.rng, i * count / draw.count, (i + 1) * count / draw.count - 1);
        struct answered_op op = {0};
        for (; next <= pick; next++) {
            if (!answered_next(&operations.reader, results.size > 0 ? &answers : NULL, &op)) {
                return;
            }
        }
        if (load_counts_result(op.error)) {
            record(sampler, &draw, op.key, !op_reads(op.kind));
        }
    }
}

void load_sampler_add_scan(struct load_sampler *sampler, struct bytes first_key, uint32_t rows)
{
    if (sampler->is_on && first_key.size > 0) {
        rows = rows < SCAN_ROWS_COUNTED_MAX ? rows : SCAN_ROWS_COUNTED_MAX;
        struct draw draw = draw_samples(sampler, 1 + rows / SCAN_ROWS_PER_OPERATION, 1);
        if (draw.count > 0) {
            record(sampler, &draw, first_key, false);
        }
    }
}

struct load_samples load_sampler_copy(struct load_sampler *sampler)
{
    struct load_samples copy = {.items = mem_alloc(SAMPLES_MAX * sizeof(*copy.items))};
    pthread_mutex_lock(&sampler->mutex);
    uint64_t now_ns = clock_now_ns(sampler->clock);
    if (sampler->ring == NULL) {
        sampler->ring = mem_calloc(SAMPLES_MAX, sizeof(*sampler->ring));
        sampler->is_on = true;
    }
    /* After the load has dropped, the next sample would be far away. */
    adapt_stride(sampler, now_ns);
    if (atomic_load(&sampler->countdown) > 2 * (int64_t)sampler->stride) {
        atomic_store(&sampler->countdown, (int64_t)sampler->stride);
    }
    for (size_t i = 0; i < SAMPLES_MAX; i++) {
        const struct load_sample *sample = &sampler->ring[i];
        if (sample->key != NULL && now_ns - sample->at_ns < LOAD_WINDOW_S * NS_PER_S) {
            copy.items[copy.count] = *sample;
            copy.items[copy.count++].key = blob_ref(sample->key);
        }
    }
    pthread_mutex_unlock(&sampler->mutex);
    return copy;
}

void load_samples_free(struct load_samples samples)
{
    for (size_t i = 0; i < samples.count; i++) {
        blob_unref(samples.items[i].key);
    }
    free(samples.items);
}
