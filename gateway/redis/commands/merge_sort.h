/* A stable sort that yields. Unlike qsort, it leaks nothing if the transaction is aborted. */
#ifndef REDIS_COMMANDS_MERGE_SORT_H
#define REDIS_COMMANDS_MERGE_SORT_H

#include "gateway/redis/storage/tx.h"

/* Suspends. A comparison of strings should report their size with fiber_work. */
void merge_sort(struct tx *tx, void *items, size_t count, size_t size,
                int (*compare)(const void *, const void *));

#endif
