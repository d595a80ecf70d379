/* Counts the tombstones and obsolete versions that the calling thread's iterators step over, in the
 * write buffer and in RocksDB. A thread has at most one counter at a time. */
#ifndef SHARDKV_STORE_SPACE_STORE_SKIPS_H
#define SHARDKV_STORE_SPACE_STORE_SKIPS_H

#include <stdint.h>

/* Call it before creating the iterators. */
void store_skips_begin(void);
/* The count since the last call, or since store_skips_begin. RocksDB may count one entry for an
 * ordinary step, too. */
uint64_t store_skips_take(void);
void store_skips_end(void);

/* Counts an entry that was skipped outside RocksDB. */
void store_skips_add(void);

#endif
