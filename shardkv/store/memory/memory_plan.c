/* See memory_plan.h. */
#include "shardkv/store/memory/memory_plan.h"

#include <inttypes.h>
#include <stdio.h>

#define MIB                   ((uint64_t)1 << 20)
#define PROCESS_BYTES         (40 * MIB)   /* code, stacks, connections and the Raft log cache */
#define MAPPINGS_BYTES        (1024 * MIB) /* address space of stacks, libraries and arenas */
#define BUFFER_BYTES_MAX      (64 * MIB)
#define MEMTABLE_BYTES_MAX    (256 * MIB) /* a restart replays about as much of the Raft log */
#define LARGE_BUDGET_BYTES    (2048 * MIB)
#define CACHES_BYTES_MIN      (8 * MIB)
#define CLIENT_BYTES_MIN      (64 * MIB) /* the largest request and its copies fit */
#define UNKNOWN_MACHINE_BYTES (4096 * MIB)

/* A share of N is one Nth. */
enum {
    MACHINE_SHARE = 4,
    CGROUP_SHARE = 2,
    ADDRESS_SPACE_SHARE = 2, /* the row cache keeps its addresses when the heap needs the memory */
    BUFFER_SHARE = 16,       /* of the budget, for a memtable and for the watch history */
    MEMTABLE_SHARE = 24,     /* of the budget, for a memtable above BUFFER_BYTES_MAX */
    HEADROOM_SHARE = 10,     /* of the budget, for growth between two adjustments */
    CLIENT_SHARE = 4,        /* of the budget, for requests, replies and watches */
    MEMTABLES = 3,           /* two, and the memory to sort and write one */
    TABLE_SHARE = 8,         /* of a memtable, for the smallest SST file that is ingested */
    DATA_BLOCK_SHARE = 8,    /* of the caches */
    SCAN_SHARE = 8,          /* of the row cache */
    KEPT_SHARE = 8,          /* of its row cache, which even an empty replica does not lend */
    SPARE_SHARE = 2,         /* other processes see the same spare memory, or the same shortage */
};

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static uint64_t minus(uint64_t a, uint64_t b)
{
    return a - smaller(a, b);
}

static uint64_t or_else(uint64_t setting, uint64_t automatic)
{
    return setting != 0 ? setting : automatic;
}

int memory_settings_check(const struct memory_settings *settings, char *why, size_t why_size)
{
    const struct {
        const char *name;
        uint64_t bytes, bytes_min;
    } flags[] = {
        {"memory", settings->budget_bytes, MEMORY_BUDGET_BYTES_MIN},
        {"memtable-size", settings->memtable_bytes, MIB},
        {"watch-history-size", settings->watch_history_bytes, MIB},
        {"block-cache-size", settings->block_cache_bytes, MIB},
        {"row-cache-size", settings->row_cache_bytes, MIB},
    };
    for (size_t i = 0; i < sizeof(flags) / sizeof(flags[0]); i++) {
        if (flags[i].bytes != 0 && flags[i].bytes < flags[i].bytes_min) {
            snprintf(why, why_size,
                     "--%s: %" PRIu64 " bytes is too small for a replica; use at least %" PRIu64
                     "MiB, or 0 for an automatic size",
                     flags[i].name, flags[i].bytes, flags[i].bytes_min / MIB);
            return ERR_INVALID;
        }
    }
    return 0;
}

static void lower_budget(struct memory_plan *plan, uint64_t bytes, const char *source)
{
    if (bytes < plan->sizes.budget_bytes) {
        plan->sizes.budget_bytes = larger(bytes / MIB * MIB, MEMORY_BUDGET_BYTES_MIN);
        plan->source = source;
    }
}

static uint64_t planned_other_bytes(const struct memory_settings *sizes)
{
    return PROCESS_BYTES + MEMTABLES * sizes->memtable_bytes;
}

uint64_t memory_plan_client_bytes(uint64_t budget_bytes)
{
    return larger(budget_bytes / CLIENT_SHARE, CLIENT_BYTES_MIN);
}

struct memory_plan memory_plan_make(const struct memory_settings *settings,
                                    const struct system_memory *system)
{
    struct memory_plan plan = {.sizes = *settings, .source = "flag"};
    struct memory_settings *sizes = &plan.sizes;
    uint64_t machine = system->machine_bytes;
    uint64_t cgroup = system->cgroup_bytes;
    if (settings->budget_bytes == 0) {
        sizes->budget_bytes = MEMORY_BUDGET_BYTES_MAX;
        machine = (machine == MEMORY_UNLIMITED ? UNKNOWN_MACHINE_BYTES : machine) / MACHINE_SHARE;
        cgroup /= CGROUP_SHARE;
    }
    lower_budget(&plan, machine, "machine");
    lower_budget(&plan, cgroup, "cgroup");
    lower_budget(&plan, minus(system->address_space_bytes, MAPPINGS_BYTES) / ADDRESS_SPACE_SHARE,
                 "address_space");

    uint64_t buffer = smaller(sizes->budget_bytes / BUFFER_SHARE, BUFFER_BYTES_MAX);
    /* Each compaction of level 0 rewrites the level below, so larger flushes cost less per row. */
    uint64_t large = smaller(sizes->budget_bytes / MEMTABLE_SHARE / MIB * MIB, MEMTABLE_BYTES_MAX);
    sizes->memtable_bytes = or_else(sizes->memtable_bytes, larger(buffer, large));
    sizes->watch_history_bytes = or_else(sizes->watch_history_bytes, buffer);
    uint64_t needed = planned_other_bytes(sizes) + sizes->watch_history_bytes +
                      or_else(sizes->block_cache_bytes, buffer) +
                      or_else(sizes->row_cache_bytes, buffer);
    needed += needed / (HEADROOM_SHARE - 1);
    if (needed > sizes->budget_bytes) {
        sizes->budget_bytes = needed;
        plan.source = "size_flags";
    }
    plan.client_bytes = memory_plan_client_bytes(sizes->budget_bytes);
    plan.table_bytes_min = smaller(sizes->memtable_bytes, BUFFER_BYTES_MAX) / TABLE_SHARE;
    /* A second one absorbs a slow flush, such as one that grows the row cache. */
    plan.queued_memtables_max =
        settings->memtable_bytes == 0 &&
                sizes->budget_bytes >= larger(LARGE_BUDGET_BYTES, needed + sizes->memtable_bytes)
            ? 2
            : 1;
    return plan;
}

static uint64_t bytes_for_caches(const struct memory_settings *sizes,
                                 const struct memory_usage *usage)
{
    uint64_t by_budget = minus(sizes->budget_bytes - sizes->budget_bytes / HEADROOM_SHARE,
                               larger(usage->other_bytes, planned_other_bytes(sizes)));
    int64_t by_system = (int64_t)usage->cache_bytes + usage->spare_bytes / SPARE_SHARE;
    return larger(smaller(by_budget, by_system > 0 ? (uint64_t)by_system : 0), CACHES_BYTES_MIN);
}

struct cache_limits memory_plan_divide(const struct memory_plan *plan,
                                       const struct memory_usage *usage)
{
    static const struct memory_usage empty = {.spare_bytes = (int64_t)MEMORY_UNLIMITED};
    usage = usage != NULL ? usage : &empty;
    const struct memory_settings *sizes = &plan->sizes;
    uint64_t total = bytes_for_caches(sizes, usage);
    uint64_t blocks = smaller(total / DATA_BLOCK_SHARE, BUFFER_BYTES_MAX) + usage->index_bytes;
    blocks = sizes->row_cache_bytes != 0 ? minus(total, sizes->row_cache_bytes + usage->scan_bytes)
                                         : smaller(blocks, total / 4 * 3);
    blocks = or_else(sizes->block_cache_bytes, larger(blocks, MIB));
    uint64_t rows = larger(minus(total, blocks), MIB);
    uint64_t scans = or_else(sizes->row_cache_bytes, rows) / SCAN_SHARE;
    return (struct cache_limits){
        .block_bytes = blocks,
        .row_bytes = or_else(sizes->row_cache_bytes, rows - smaller(usage->scan_bytes, scans)),
        .scan_bytes = scans,
    };
}

static uint64_t claimed_bytes(const struct row_share *share)
{
    return (2 * share->used_bytes) + (share->own_bytes / KEPT_SHARE);
}

void memory_plan_lend(struct row_share *shares, size_t count)
{
    uint64_t offered = 0;
    uint64_t wanted = 0;
    for (size_t i = 0; i < count; i++) {
        offered += minus(shares[i].own_bytes, claimed_bytes(&shares[i]));
        wanted += minus(claimed_bytes(&shares[i]), shares[i].own_bytes);
    }
    double granted = wanted > offered ? (double)offered / (double)wanted : 1;
    for (size_t i = 0; i < count; i++) {
        uint64_t lacking = minus(claimed_bytes(&shares[i]), shares[i].own_bytes);
        shares[i].limit_bytes = shares[i].own_bytes + (uint64_t)((double)lacking * granted);
    }
}
