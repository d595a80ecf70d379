/* Keeps the process within the sum of its replicas' memory budgets. Each replica has a governor.
 * One thread serves them all. It measures the resident set up to ten times per second, or once while
 * the process is idle, and resizes the caches to what is left (memory_plan.h). It also shrinks them
 * when the machine or a cgroup runs short of memory. The memory outside all caches, and the system's
 * spare memory, are divided among the replicas in proportion to their budgets. A replica lends the
 * part of its row cache that it does not use to the others.
 *
 * The governors also set the limit of budget_client_memory(), from the sum of the budgets. */
#ifndef SHARDKV_STORE_MEMORY_MEMORY_GOVERNOR_H
#define SHARDKV_STORE_MEMORY_MEMORY_GOVERNOR_H

#include "shardkv/store/memory/memory_plan.h"
#include "shardkv/store/store.h"

struct memory_governor;

/* `buffer` is a write buffer with a row cache, in front of `rocksdb`. Both must stay open until the
 * governor is destroyed. Errors are those of thread_start. gives *out */
int memory_governor_create(const struct memory_plan *plan, const struct store *buffer,
                           const struct store *rocksdb, struct memory_governor **out) MUST_USE;
void memory_governor_destroy(struct memory_governor *governor); /* NULL is fine */
/* Changes the budget, and resizes the caches and the memtables. Memory above a lowered budget is
 * released soon after the call, once the memtables are flushed. Any thread. */
void memory_governor_set_plan(struct memory_governor *governor, const struct memory_plan *plan);
/* Appends the metrics of the budget and the caches. Any thread. */
void memory_governor_metrics(const struct memory_governor *governor, struct buf *out);

#endif
