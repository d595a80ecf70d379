/* The arithmetic of a replica's memory budget. These functions do no I/O. */
#ifndef SHARDKV_STORE_MEMORY_MEMORY_PLAN_H
#define SHARDKV_STORE_MEMORY_MEMORY_PLAN_H

#include "base/error.h"
#include "shardkv/store/memory/system_memory.h"

#include <stddef.h>

#define MEMORY_BUDGET_BYTES_MIN ((uint64_t)128 << 20)
#define MEMORY_BUDGET_BYTES_MAX ((uint64_t)4 << 40)

/* The flags. 0: automatic. */
struct memory_settings {
    uint64_t budget_bytes;
    uint64_t memtable_bytes;
    uint64_t watch_history_bytes;
    uint64_t block_cache_bytes;
    uint64_t row_cache_bytes;
};
/* ERR_INVALID: a size is too small, and `why` names its flag. */
int memory_settings_check(const struct memory_settings *settings, char *why,
                          size_t why_size) MUST_USE;

struct memory_plan {
    struct memory_settings sizes;  /* only the two caches can still be 0 */
    const char *source;            /* what determined the budget; static */
    uint32_t queued_memtables_max; /* that wait for a flush before writes stall */
    uint64_t table_bytes_min;      /* see store_rocksdb_options */
    uint64_t client_bytes; /* the limit of budget_client_memory(); caches use what is free */
};
/* The budget is lowered to what the system allows, and raised if the explicit sizes need more. */
struct memory_plan memory_plan_make(const struct memory_settings *settings,
                                    const struct system_memory *system);
/* The client_bytes of one budget, or of the sum of the budgets in a process. */
uint64_t memory_plan_client_bytes(uint64_t budget_bytes);

/* Of one replica. `other_bytes` and `spare_bytes` are its share of the process's. */
struct memory_usage {
    uint64_t cache_bytes; /* of all caches */
    uint64_t scan_bytes;  /* of the scan cache */
    uint64_t other_bytes; /* the recent peak of resident memory outside the caches */
    uint64_t index_bytes; /* the size of all SST indexes and filters */
    int64_t spare_bytes;  /* see struct system_memory */
};
struct cache_limits {
    uint64_t block_bytes, row_bytes, scan_bytes;
};
/* Divides what the rest of the process leaves of the budget. Indexes and filters come first,
 * because every row cache miss needs them. Rows get the remainder. Explicit sizes never change.
 * With `usage` NULL, it returns the limits for an empty store, where the row cache is largest. */
struct cache_limits memory_plan_divide(const struct memory_plan *plan,
                                       const struct memory_usage *usage);

/* A row cache of automatic size, among those of one process. */
struct row_share {
    uint64_t own_bytes;   /* from memory_plan_divide */
    uint64_t used_bytes;  /* which may include an earlier loan */
    uint64_t limit_bytes; /* the result */
};
/* Lends the memory that some caches do not use to those that need more than their own. Each cache
 * first keeps enough to double. A lender's limit stays its own size, so it grows without waiting,
 * and the next call shrinks the borrowers. */
void memory_plan_lend(struct row_share *shares, size_t count);

#endif
