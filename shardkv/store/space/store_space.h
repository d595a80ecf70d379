/* Disk space of a RocksDB store: how much of it is garbage, and how to get that back.
 *
 * Garbage is what a compaction would drop: tombstones, and the values that were deleted or
 * overwritten. A pass is a manual compaction of the whole store. All functions take the store of
 * store_rocksdb_open, opened with `tracks_garbage`. One thread calls them, except for
 * store_space_stop. They may run while the store is written or replaced. */
#ifndef SHARDKV_STORE_SPACE_STORE_SPACE_H
#define SHARDKV_STORE_SPACE_STORE_SPACE_H

#include "shardkv/store/store.h"

enum { STORE_SAMPLE_ROWS = 256 };

/* Keys that were drawn at random from rows that the store does not have yet. */
struct store_sample {
    struct buf rows; /* of store_sample_add */
    uint64_t population;
};
void store_sample_add(struct store_sample *sample, const struct store_row *row);
/* Which row to draw in step `step`. The first `population` steps draw each row once. */
size_t store_sample_pick(uint64_t seed, size_t step, size_t population);
/* Estimates the garbage that these rows will leave. Reads the disk. */
uint64_t store_space_estimate(const struct store *store, const struct store_sample *sample);

struct store_space {
    uint64_t file_bytes;    /* SST and blob files */
    uint64_t garbage_bytes; /* an estimate, without what is pinned */
    uint64_t free_bytes;    /* on the disk */
    uint64_t reserve_bytes;
    bool pinned;     /* a snapshot from before the last pass is still open */
    bool backlogged; /* automatic compactions are due, but paused for lack of free space */
};
/* Also adapts the store's options to the free space. Call it about once a second. */
void store_space_poll(const struct store *store, struct store_space *out);

/* Runs a pass over what has been flushed. Without `thorough` it leaves files alone that probably
 * have little garbage. After ERR_NO_SPACE (a step did not fit on the disk), ERR_BUSY (the store is
 * being replaced) and ERR_SHUTDOWN the store is intact, and keeps the finished steps. */
int store_space_compact(const struct store *store, bool thorough) MUST_USE;

/* For shutdown: cancels passes, and makes writes fail that would wait for free space. */
void store_space_stop(const struct store *store);

#endif
