/* A sample of the rows in RocksDB's memtables, whose sizes by key its C API does not report.
 * Nothing is sampled before the first memtable_sample_read. Any thread. */
#ifndef SHARDKV_STORE_SPACE_MEMTABLE_SAMPLE_H
#define SHARDKV_STORE_SPACE_MEMTABLE_SAMPLE_H

#include "shardkv/store/store.h"

struct memtable_sample;

struct memtable_sample *memtable_sample_create(void); /* gives */
void memtable_sample_destroy(struct memtable_sample *sample);
/* The rows were written to the memtable. */
void memtable_sample_add(struct memtable_sample *sample, const struct store_row *const *rows,
                         size_t count);
/* Samples the `unflushed_count` rows that were added last. */
void memtable_sample_read(struct memtable_sample *sample, uint64_t unflushed_count,
                          store_sampled_fn take, void *context);

#endif
