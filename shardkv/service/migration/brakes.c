/* See brakes.h. */
#include "shardkv/service/migration/brakes.h"

#include "base/bytes.h"
#include "base/metrics.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

METRIC(move_writes_slowed_count, COUNTER,
       "writes throttled so that a migration could catch up");

struct brake {
    uint32_t shard;
    uint64_t until_ms;
    int64_t left_bytes;
};

struct brakes {
    pthread_mutex_t mutex; /* guards all; `count` may be looked at without */
    _Atomic uint32_t count;
    struct brake on[BRAKES_MAX];
};

struct brakes *brakes_create(void)
{
    struct brakes *brakes = mem_calloc(1, sizeof(*brakes));
    pthread_mutex_init(&brakes->mutex, NULL);
    return brakes;
}

void brakes_destroy(struct brakes *brakes)
{
    pthread_mutex_destroy(&brakes->mutex);
    free(brakes);
}

static void loosen(struct brakes *brakes, struct brake *brake)
{
    brakes->count--;
    *brake = brakes->on[brakes->count];
}

/* NULL: it has none. Those whose time is over are loosened first. */
static struct brake *find(struct brakes *brakes, uint32_t shard, uint64_t now_ms)
{
    for (uint32_t i = brakes->count; i > 0; i--) {
        if (brakes->on[i - 1].until_ms <= now_ms) {
            loosen(brakes, &brakes->on[i - 1]);
        }
    }
    for (uint32_t i = 0; i < brakes->count; i++) {
        if (brakes->on[i].shard == shard) {
            return &brakes->on[i];
        }
    }
    return NULL;
}

void brakes_pull(struct brakes *brakes, struct shard_bytes fetched, uint64_t now_ms)
{
    pthread_mutex_lock(&brakes->mutex);
    struct brake *brake = find(brakes, fetched.shard, now_ms);
    if (brake == NULL && brakes->count < BRAKES_MAX) {
        brake = &brakes->on[brakes->count++];
        *brake = (struct brake){.shard = fetched.shard};
    }
    if (brake != NULL) {
        int64_t owed_bytes = brake->left_bytes < 0 ? -brake->left_bytes : 0;
        brake->left_bytes = (int64_t)(fetched.bytes / 2) - owed_bytes;
        brake->until_ms = now_ms + BRAKE_HOLDS_MS;
    }
    pthread_mutex_unlock(&brakes->mutex);
}

void brakes_release(struct brakes *brakes, uint32_t shard)
{
    pthread_mutex_lock(&brakes->mutex);
    struct brake *brake = find(brakes, shard, 0);
    if (brake != NULL) {
        loosen(brakes, brake);
    }
    pthread_mutex_unlock(&brakes->mutex);
}

bool brakes_are_on(const struct brakes *brakes)
{
    return atomic_load_explicit(&brakes->count, memory_order_relaxed) != 0;
}

bool brakes_let_through(struct brakes *brakes, struct shard_bytes write, uint64_t now_ms)
{
    pthread_mutex_lock(&brakes->mutex);
    struct brake *brake = find(brakes, write.shard, now_ms);
    bool through = brake == NULL || brake->left_bytes > 0;
    if (brake != NULL && through) {
        brake->left_bytes -= (int64_t)write.bytes;
    }
    pthread_mutex_unlock(&brakes->mutex);
    metric_add(&move_writes_slowed_count, !through);
    return through;
}
