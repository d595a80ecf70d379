/* See memory_governor.h. */
#include "shardkv/store/memory/memory_governor.h"

#include "base/clock.h"
#include "base/metrics.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "shardkv/store/memory/cache_warmer.h"
#include "shardkv/store/memory/store_rocksdb_cache.h"
#include "shardkv/store/row_pieces.h"
#include "shardkv/store/write_buffer.h"

#include <malloc.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <time.h>

#define TICK_NS (100 * NS_PER_MS)

enum {
    IDLE_TICKS = 10,         /* between adjustments while the resident set does not grow */
    QUIET_TICKS = 50,        /* the same while the process is idle */
    IDLE_CPU_SHARE = 50,     /* a process that uses less of one core is idle */
    GROWTH_BYTES = 1 << 20,  /* that cause an adjustment at once */
    PEAK_DECAY_TICKS = 512,  /* slow, so that each flush does not evict rows again */
    TRIM_INTERVAL_TICKS = 20 /* trimming the heap blocks allocations */
};

struct memory_governor {
    _Atomic uint64_t budget_bytes; /* the plan's, for metrics */
    struct write_buffer_caches caches;
    struct store buffer, rocksdb;
    pthread_t thread;
    pthread_cond_t stopped;
    pthread_mutex_t mutex; /* guards the rest */
    bool stopping;
    struct memory_plan plan;
    struct memory_usage usage;
    uint64_t resident_bytes; /* at the last adjustment */
    uint64_t tick_count, next_trim_tick;
};

static void measure(struct memory_governor *governor)
{
    struct memory_usage *usage = &governor->usage;
    store_rocksdb_index_bytes(&governor->rocksdb, &usage->index_bytes);
    usage->spare_bytes = system_memory_read("").spare_bytes;
    usage->scan_bytes = row_pieces_bytes(governor->caches.scans);
    usage->cache_bytes = row_cache_stats(governor->caches.rows).bytes + usage->scan_bytes +
                         store_rocksdb_cache_bytes(&governor->rocksdb);
    governor->resident_bytes = system_memory_resident_bytes();
    if (governor->resident_bytes > usage->cache_bytes + usage->other_bytes) {
        usage->other_bytes = governor->resident_bytes - usage->cache_bytes;
    }
}

static void adjust(struct memory_governor *governor)
{
    measure(governor);
    struct cache_limits limits = memory_plan_divide(&governor->plan, &governor->usage);
    row_cache_set_limit(governor->caches.rows, limits.row_bytes);
    row_pieces_set_limit(governor->caches.scans, limits.scan_bytes);
    store_rocksdb_cache_set_limit(&governor->rocksdb, limits.block_bytes);
    /* Evicted blocks and flushed memtables stay resident in the heap. */
    uint64_t budget = governor->plan.sizes.budget_bytes;
    if (governor->resident_bytes > budget - budget / 16 &&
        governor->tick_count >= governor->next_trim_tick) {
        (void)malloc_trim(0);
        governor->next_trim_tick = governor->tick_count + TRIM_INTERVAL_TICKS;
    }
    governor->resident_bytes = system_memory_resident_bytes();
}

static uint64_t process_cpu_ns(void)
{
    struct timespec used = {0};
    (void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used);
    return (uint64_t)used.tv_sec * NS_PER_S + (uint64_t)used.tv_nsec;
}

static void *run(void *context)
{
    struct memory_governor *governor = context;
    uint64_t ticks = 1;
    uint64_t quiet_ticks = 0; /* for which the process has been idle */
    pthread_mutex_lock(&governor->mutex);
    while (!governor->stopping) {
        uint64_t cpu_ns = process_cpu_ns();
        condition_wait_for(&governor->stopped, &governor->mutex, ticks * TICK_NS);
        bool was_idle = process_cpu_ns() - cpu_ns < ticks * TICK_NS / IDLE_CPU_SHARE;
        quiet_ticks = was_idle ? quiet_ticks + ticks : 0;
        governor->tick_count += ticks;
        governor->usage.other_bytes -= governor->usage.other_bytes / PEAK_DECAY_TICKS * ticks;
        uint64_t resident = system_memory_resident_bytes();
        bool grew = resident > governor->resident_bytes + GROWTH_BYTES;
        uint64_t interval = quiet_ticks < QUIET_TICKS ? IDLE_TICKS : QUIET_TICKS;
        if (grew || governor->tick_count % interval < ticks) {
            adjust(governor);
        }
        uint64_t budget = governor->plan.sizes.budget_bytes;
        bool may_overrun = resident > budget / 4 && (quiet_ticks < IDLE_TICKS || resident > budget);
        ticks = grew || may_overrun ? 1 : IDLE_TICKS;
    }
    pthread_mutex_unlock(&governor->mutex);
    return NULL;
}

static void release(struct memory_governor *governor)
{
    pthread_cond_destroy(&governor->stopped);
    pthread_mutex_destroy(&governor->mutex);
    free(governor);
}

int memory_governor_create(const struct memory_plan *plan, const struct store *buffer,
                           const struct store *rocksdb, struct memory_governor **out)
{
    struct memory_governor *governor = mem_alloc(sizeof(*governor));
    *governor = (struct memory_governor){
        .budget_bytes = plan->sizes.budget_bytes,
        .plan = *plan,
        .caches = write_buffer_caches(buffer),
        .buffer = *buffer,
        .rocksdb = *rocksdb,
    };
    condition_init(&governor->stopped);
    pthread_mutex_init(&governor->mutex, NULL);
    adjust(governor);
    int error = thread_start(&governor->thread, "memory", run, governor);
    if (error != 0) {
        release(governor);
        return error;
    }
    *out = governor;
    return 0;
}

void memory_governor_destroy(struct memory_governor *governor)
{
    if (governor == NULL) {
        return;
    }
    pthread_mutex_lock(&governor->mutex);
    governor->stopping = true;
    pthread_cond_signal(&governor->stopped);
    pthread_mutex_unlock(&governor->mutex);
    pthread_join(governor->thread, NULL);
    release(governor);
}

void memory_governor_set_plan(struct memory_governor *governor, const struct memory_plan *plan)
{
    pthread_mutex_lock(&governor->mutex);
    bool grows = plan->sizes.budget_bytes > governor->plan.sizes.budget_bytes;
    governor->plan = *plan;
    store_rocksdb_resize_memtable(&governor->rocksdb, plan);
    write_buffer_resize(&governor->buffer, plan->sizes.memtable_bytes, plan->queued_memtables_max);
    row_cache_reserve(governor->caches.rows, memory_plan_divide(plan, NULL).row_bytes);
    governor->next_trim_tick = 0;
    adjust(governor);
    if (grows) {
        cache_warmer_request(governor->caches.warmer);
    }
    atomic_store(&governor->budget_bytes, plan->sizes.budget_bytes);
    pthread_mutex_unlock(&governor->mutex);
}

void memory_governor_metrics(const struct memory_governor *governor, struct buf *out)
{
    bool warming = cache_warmer_is_busy(governor->caches.warmer);
    struct row_cache_stats rows = row_cache_stats(governor->caches.rows);
    metrics_one(out, "shardkv_memory_budget_bytes", METRIC_GAUGE, "memory budget of the replica",
                (double)atomic_load(&governor->budget_bytes));
    metrics_one(out, "shardkv_row_cache_bytes", METRIC_GAUGE, "row cache usage",
                (double)rows.bytes);
    metrics_one(out, "shardkv_row_cache_hits_total", METRIC_COUNTER, "row cache hits",
                (double)rows.hit_count);
    metrics_one(out, "shardkv_row_cache_misses_total", METRIC_COUNTER,
                "row cache misses, including lookups of absent keys", (double)rows.miss_count);
    metrics_one(out, "shardkv_row_cache_rows", METRIC_GAUGE, "rows in the row cache",
                (double)rows.row_count);
    metrics_one(out, "shardkv_row_cache_size_bytes", METRIC_GAUGE, "row cache capacity",
                (double)rows.limit_bytes);
    metrics_one(out, "shardkv_row_cache_warming", METRIC_GAUGE,
                "1 while the row cache is being filled from disk", warming);
    metrics_one(out, "shardkv_scan_cache_bytes", METRIC_GAUGE, "scan cache usage",
                (double)row_pieces_bytes(governor->caches.scans));
}
