/* A store in front of another one, 'below'. What was written lately stays in memory, in tables;
 * each is written below as a whole, sorted, with the newest value of each key only.
 *
 * Why: the skip list of RocksDB takes 4 µs for a row, on each replica. A hash table takes a tenth
 * of that, and a sorted table is written at less than 1 µs a row. Also, each batch rewrites a few
 * rows (sessions, shard records, the applied position), which now get below once a table.
 *
 * It keeps the contract of store.h: a batch is visible at once and whole, what is below is always
 * a prefix of the batches written, and everything is durable after flush. Tables are closed when
 * they are full or for a flush or a view (a view of a few prefixes usually copies their rows
 * instead). They go below in order, each as one atomic write.
 *
 * Rows that are below are kept in a cache (row_cache.h), which a get asks before it searches there.
 * So is a span of keys without any (empty_span.h).
 *
 * Threads: as store.h says; a routine (routine.h) carries tables down, at a low priority. */
#ifndef SHARDKV_STORE_WRITE_BUFFER_H
#define SHARDKV_STORE_WRITE_BUFFER_H

#include "shardkv/store/store.h"

struct write_buffer_options {
    uint64_t table_bytes_max; /* a table is closed at this size; default 64 MiB */
    /* Not 0: tables start at this size, and grow with the bytes flushed so far. A small store thus
     * keeps little in memory, where size estimates would miss it. */
    uint64_t first_table_bytes;
    /* Not 0: the size of each table is drawn between half of table_bytes_max and all of it.
     * Replicas hold the same rows; with equal tables they would all write and merge at the same
     * moment, and no majority would be quick then. */
    uint64_t seed;
    uint64_t row_cache_bytes; /* of rows from below (row_cache.h); 0: none are kept */
    bool warms_cache;         /* a thread fills the row cache (memory/cache_warmer.h) */
    uint32_t tables_max;      /* closed ones that wait before writers do; default 1 */
    bool without_thread;      /* tables go below within the call that closes or needs them: for
                                 one-threaded owners */
};
/* `below` stays the caller's: used until write_buffer_close, closed by him after it. An error: the
 * thread cannot be started. gives *out. */
int write_buffer_open(const struct store *below, const struct write_buffer_options *options,
                      struct store *out) MUST_USE;
/* Writes below what is still in memory, unless a write has failed before, or rows were kept back
 * (write_part) and not handed over. No view, iterator or batch may be left. */
void write_buffer_close(struct store *store);
/* Changes the options of these names. An open table that is now too large starts to go below. Any
 * thread; never waits for a flush. */
void write_buffer_resize(const struct store *store, uint64_t table_bytes_max, uint32_t tables_max);
struct store_sample;
/* Draws rows of the open table into an empty `out` (space/store_space.h). Any thread. */
void write_buffer_sample(const struct store *store, uint64_t seed, struct store_sample *out);
/* Valid while the store is open. Each is NULL if the options disable it. */
struct write_buffer_caches {
    struct row_cache *rows;
    struct row_pieces *scans;
    struct cache_warmer *warmer;
};
struct write_buffer_caches write_buffer_caches(const struct store *store);
/* As a crash leaves it: what is in memory is gone. */
void write_buffer_abandon(struct store *store);

#endif
