/* See memory_governor.h. */
#include "shardkv/store/memory/memory_governor.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/containers/array.h"
#include "base/limits/budget.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "shardkv/store/memory/cache_warmer.h"
#include "shardkv/store/memory/store_rocksdb_cache.h"
#include "shardkv/store/row_pieces.h"
#include "shardkv/store/write_buffer.h"

#include <malloc.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/queue.h>

#define TICK_NS (100 * NS_PER_MS)

enum {
    IDLE_TICKS = 10,        /* between adjustments while the resident set does not grow */
    QUIET_TICKS = 50,       /* the same while the process is idle */
    IDLE_CPU_SHARE = 50,    /* a process that uses less of one core is idle */
    GROWTH_BYTES = 1 << 20, /* that cause an adjustment at once */
    PEAK_DECAY_TICKS = 512, /* slow, so that each flush does not evict rows again */
    CLOSING_CACHE_BYTES = 1 << 20,
    TRIM_INTERVAL_TICKS = 20 /* trimming the heap blocks allocations */
};

struct memory_governor {
    _Atomic uint64_t budget_bytes; /* the plan's, for metrics */
    struct write_buffer_caches caches;
    struct store buffer, rocksdb;
    pthread_mutex_t plan_mutex; /* orders the changes of the plan; taken first */
    /* Under process.mutex: */
    LIST_ENTRY(memory_governor) link;
    struct memory_plan plan;
    struct memory_usage usage;
    uint64_t row_bytes;          /* in use */
    uint64_t reserved_row_bytes; /* for loans; 0: it has had none */
    struct cache_limits limits;  /* without a loan */
};

static struct {
    pthread_mutex_t thread_mutex; /* held to add or remove a governor; taken first */
    pthread_t thread;
    pthread_cond_t emptied; /* exists while the thread does */
    pthread_mutex_t mutex;  /* guards the rest */
    LIST_HEAD(, memory_governor) governors;
    uint64_t budget_bytes;   /* their sum */
    uint64_t other_bytes;    /* the recent peak of resident memory outside all caches */
    uint64_t resident_bytes; /* at the last adjustment */
    uint64_t tick_count, next_trim_tick;
} process = {.thread_mutex = PTHREAD_MUTEX_INITIALIZER, .mutex = PTHREAD_MUTEX_INITIALIZER};

/* The part of `bytes` that falls to `budget_bytes` of the process's budget. */
static int64_t share_of(int64_t bytes, uint64_t budget_bytes)
{
    return (int64_t)((double)bytes * ((double)budget_bytes / (double)process.budget_bytes));
}

static uint64_t measure_caches(struct memory_governor *governor)
{
    struct memory_usage *usage = &governor->usage;
    store_rocksdb_index_bytes(&governor->rocksdb, &usage->index_bytes);
    usage->scan_bytes = row_pieces_bytes(governor->caches.scans);
    governor->row_bytes = row_cache_stats(governor->caches.rows).bytes;
    usage->cache_bytes =
        governor->row_bytes + usage->scan_bytes + store_rocksdb_cache_bytes(&governor->rocksdb);
    return usage->cache_bytes;
}

static void set_limits(const struct memory_governor *governor, struct cache_limits limits)
{
    row_cache_set_limit(governor->caches.rows, limits.row_bytes);
    row_pieces_set_limit(governor->caches.scans, limits.scan_bytes);
    store_rocksdb_cache_set_limit(&governor->rocksdb, limits.block_bytes);
}

/* Reserving copies the rows, so it doubles the address space each time. */
static void set_limits_with_loan(struct memory_governor *governor, uint64_t row_bytes)
{
    struct cache_limits limits = governor->limits;
    if (row_bytes > limits.row_bytes && row_bytes > governor->reserved_row_bytes) {
        governor->reserved_row_bytes = min_of(2 * row_bytes, process.budget_bytes);
        row_cache_reserve(governor->caches.rows, governor->reserved_row_bytes);
    }
    limits.row_bytes = max_of(limits.row_bytes, row_bytes);
    set_limits(governor, limits);
}

/* A lender keeps its addresses, so nothing is lent if the address space is limited. */
static void set_all_limits(const struct system_memory *system)
{
    ARRAY(struct row_share) shares = {};
    struct memory_governor *governor;
    LIST_FOREACH(governor, &process.governors, link)
    {
        struct row_share share = {};
        if (governor->plan.sizes.row_cache_bytes == 0 &&
            system->address_space_bytes == MEMORY_UNLIMITED) {
            share.own_bytes = governor->limits.row_bytes;
            share.used_bytes = governor->row_bytes;
        }
        ARRAY_PUSH(&shares, share);
    }
    memory_plan_lend(shares.items, shares.count);
    size_t index = 0;
    LIST_FOREACH(governor, &process.governors, link)
    {
        ASSERT(index < shares.count);
        set_limits_with_loan(governor, shares.items[index++].limit_bytes);
    }
    ARRAY_DEINIT(&shares);
}

static void adjust(void)
{
    const struct system_memory system = system_memory_read("");
    uint64_t cache_bytes = 0;
    struct memory_governor *governor;
    LIST_FOREACH(governor, &process.governors, link)
    {
        cache_bytes += measure_caches(governor);
    }
    uint64_t resident = system_memory_resident_bytes();
    if (resident > cache_bytes + process.other_bytes) {
        process.other_bytes = resident - cache_bytes;
    }
    LIST_FOREACH(governor, &process.governors, link)
    {
        uint64_t budget = governor->plan.sizes.budget_bytes;
        governor->usage.other_bytes = (uint64_t)share_of((int64_t)process.other_bytes, budget);
        governor->usage.spare_bytes = share_of(system.spare_bytes, budget);
        governor->limits = memory_plan_divide(&governor->plan, &governor->usage);
    }
    set_all_limits(&system);
    /* Evicted blocks and flushed memtables stay resident in the heap. */
    if (resident > process.budget_bytes - process.budget_bytes / 16 &&
        process.tick_count >= process.next_trim_tick) {
        (void)malloc_trim(0);
        process.next_trim_tick = process.tick_count + TRIM_INTERVAL_TICKS;
    }
    process.resident_bytes = system_memory_resident_bytes();
}

/* With the mutex held, after a change of the governors or of a plan. */
static void rebalance(void)
{
    process.budget_bytes = 0;
    const struct memory_governor *governor;
    LIST_FOREACH(governor, &process.governors, link)
    {
        process.budget_bytes += governor->plan.sizes.budget_bytes;
    }
    budget_set_limit(budget_client_memory(), memory_plan_client_bytes(process.budget_bytes));
    process.next_trim_tick = 0;
    adjust();
}

static void *run(void *unused)
{
    uint64_t ticks = 1;
    uint64_t quiet_ticks = 0; /* for which the process has been idle */
    pthread_mutex_lock(&process.mutex);
    while (!LIST_EMPTY(&process.governors)) {
        uint64_t cpu_ns = clock_process_cpu_ns();
        condition_wait_for(&process.emptied, &process.mutex, ticks * TICK_NS);
        bool was_idle = clock_process_cpu_ns() - cpu_ns < ticks * TICK_NS / IDLE_CPU_SHARE;
        quiet_ticks = was_idle ? quiet_ticks + ticks : 0;
        process.tick_count += ticks;
        process.other_bytes -= process.other_bytes / PEAK_DECAY_TICKS * ticks;
        uint64_t resident = system_memory_resident_bytes();
        bool grew = resident > process.resident_bytes + GROWTH_BYTES;
        uint64_t interval = quiet_ticks < QUIET_TICKS ? IDLE_TICKS : QUIET_TICKS;
        if (grew || process.tick_count % interval < ticks) {
            adjust();
        }
        uint64_t budget = process.budget_bytes;
        bool may_overrun = resident > budget / 4 && (quiet_ticks < IDLE_TICKS || resident > budget);
        ticks = grew || may_overrun ? 1 : IDLE_TICKS;
    }
    pthread_mutex_unlock(&process.mutex);
    return unused;
}

int memory_governor_create(const struct memory_plan *plan, const struct store *buffer,
                           const struct store *rocksdb, struct memory_governor **out)
{
    int error = 0;
    pthread_mutex_lock(&process.thread_mutex);
    pthread_mutex_lock(&process.mutex);
    if (LIST_EMPTY(&process.governors)) {
        process.other_bytes = 0;
        condition_init(&process.emptied);
        error = thread_start_shared(&process.thread, "memory", run, NULL);
    }
    if (error == 0) {
        struct memory_governor *governor = mem_alloc(sizeof(*governor));
        *governor = (struct memory_governor){
            .budget_bytes = plan->sizes.budget_bytes,
            .plan = *plan,
            .caches = write_buffer_caches(buffer),
            .buffer = *buffer,
            .rocksdb = *rocksdb,
        };
        pthread_mutex_init(&governor->plan_mutex, NULL);
        LIST_INSERT_HEAD(&process.governors, governor, link);
        rebalance();
        *out = governor;
    } else {
        pthread_cond_destroy(&process.emptied);
    }
    pthread_mutex_unlock(&process.mutex);
    pthread_mutex_unlock(&process.thread_mutex);
    return error;
}

/* Empties the caches of a governor that has left. Until its store is closed they would count as
 * memory outside the caches, and evict the rows of the other replicas. */
static void release_share(const struct memory_governor *governor)
{
    set_limits(governor, (struct cache_limits){CLOSING_CACHE_BYTES, CLOSING_CACHE_BYTES,
                                               CLOSING_CACHE_BYTES});
    (void)malloc_trim(0);
    process.other_bytes = (uint64_t)share_of(
        (int64_t)process.other_bytes, process.budget_bytes - governor->plan.sizes.budget_bytes);
    rebalance();
}

void memory_governor_destroy(struct memory_governor *governor)
{
    if (governor == NULL) {
        return;
    }
    pthread_mutex_lock(&process.thread_mutex);
    pthread_mutex_lock(&process.mutex);
    LIST_REMOVE(governor, link);
    bool was_last = LIST_EMPTY(&process.governors);
    if (was_last) {
        pthread_cond_signal(&process.emptied);
    } else {
        release_share(governor);
    }
    pthread_mutex_unlock(&process.mutex);
    if (was_last) {
        pthread_join(process.thread, NULL);
        pthread_cond_destroy(&process.emptied);
    }
    pthread_mutex_unlock(&process.thread_mutex);
    pthread_mutex_destroy(&governor->plan_mutex);
    free(governor);
}

void memory_governor_set_plan(struct memory_governor *governor, const struct memory_plan *plan)
{
    pthread_mutex_lock(&governor->plan_mutex);
    /* These may wait for this replica's disk, so the process's mutex is not held. */
    store_rocksdb_resize_memtable(&governor->rocksdb, plan);
    write_buffer_resize(&governor->buffer, plan->sizes.memtable_bytes, plan->queued_memtables_max);
    pthread_mutex_lock(&process.mutex);
    bool grows = plan->sizes.budget_bytes > governor->plan.sizes.budget_bytes;
    governor->plan = *plan;
    row_cache_reserve(governor->caches.rows, memory_plan_divide(plan, NULL).row_bytes);
    rebalance();
    pthread_mutex_unlock(&process.mutex);
    if (grows) {
        cache_warmer_request(governor->caches.warmer);
    }
    atomic_store(&governor->budget_bytes, plan->sizes.budget_bytes);
    pthread_mutex_unlock(&governor->plan_mutex);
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
