/* The ordered store under the state machine, as a vtable: RocksDB in the product (store_rocksdb*.c,
 * the only files that include its header), an ordered map with a lossy memtable in the simulator
 * (tests/support). One column family; the store's own log is off (the Raft log is the write-ahead log),
 * so what survives a crash is a prefix of the batches written. */
#ifndef SHARDKV_STORE_STORE_H
#define SHARDKV_STORE_STORE_H

#include "base/bytes.h"
#include "base/error.h"
#include <stdatomic.h>

struct store_batch;    /* a list of puts and deletes, applied atomically */
struct store_iterator; /* over a consistent view */
struct store_view;     /* a consistent read-only view of one moment */

struct store_value { /* pinned: no copy */
    struct bytes bytes;
    size_t omitted_bytes; /* by get_head, after `bytes` */
    void *owner;
    void *table; /* a write buffer's: the table in memory that `bytes` lie in, */
    void *copy;  /* or the copy that its row cache gave */
};

struct store_piece { /* of the rows with keys in [from, to), neither of them empty */
    struct bytes from, to;
    size_t rows;   /* about so many are wanted */
    bool backward; /* the last ones */
    /* Not empty: the range has only a few rows, and a cache may read past its far end, up to this
     * key, for later scans. */
    struct bytes read_ahead_end;
};

struct store_row {
    struct bytes key;
    struct bytes value; /* empty when deleted */
    bool deleted;
};

/* A row is about to be used: fetches its first bytes into the processor's cache.
 * GCC deletes calls to a function that only prefetches, unless it has inlined them first. */
__attribute__((always_inline)) static inline void store_row_expect(const uint8_t *bytes)
{
    enum { LINE_BYTES = 64, LINES = 3 };
    for (size_t i = 0; i < LINES; i++) {
        __builtin_prefetch(bytes + i * LINE_BYTES);
    }
}

/* Rows in the order of their keys lie all over the memory. While the one at `at` is used, this
 * fetches those that come next. */
__attribute__((always_inline)) static inline void
store_rows_expect(const struct store_row *const *rows, size_t count, size_t at)
{
    enum { AHEAD = 8 };
    if (count - at > AHEAD * 2) {
        __builtin_prefetch(rows[at + AHEAD * 2]);
        store_row_expect(rows[at + AHEAD]->key.data); /* a value lies behind its key */
    }
}

enum { STORE_EXPECTED_MAX = 16, STORE_HEAD_BYTES = 24 };

enum { STORE_PREFIX_BYTES = 3, STORE_PREFIXES_MAX = 8 };
struct store_prefixes {
    uint8_t items[STORE_PREFIXES_MAX][STORE_PREFIX_BYTES];
    size_t count;
    /* Optional: the only keys that will be read of the prefix that `from` has. Borrowed for the call. */
    struct bytes from, to;
};

/* Rows in the form in which a store keeps them. */
struct store_table {
    struct bytes bytes; /* of table_make, perhaps another store's */
    /* A durable file of the same bytes, which the store may give a second name, and never changes. NULL: none. */
    const char *file;
};
/* The next row, none of them deleted, by strictly ascending keys; good until the next call. False: no more. */
typedef bool (*store_next_row_fn)(void *context, struct store_row *row);

/* A row of a sample, which stands for `bytes` of keys and values. Its value may be cut short. */
typedef void (*store_sampled_fn)(void *context, const struct store_row *row, uint64_t bytes);

struct store_ops {
    struct store_batch *(*batch_create)(void *store); /* reusable: write clears it */
    void (*batch_destroy)(struct store_batch *batch);
    void (*batch_put)(struct store_batch *batch, struct bytes key, struct bytes value);
    /* The same with a value made for it, which need not be copied again. takes what *value holds */
    void (*batch_give)(struct store_batch *batch, struct bytes key, struct buf *value);
    void (*batch_delete)(struct store_batch *batch, struct bytes key);
    /* All or nothing; visible at once, durable after flush. An error is final. One writer at a
     * time. */
    int (*write)(void *store, struct store_batch *batch);
    /* The same for many rows at once, by strictly ascending keys. */
    int (*write_rows)(void *store, const struct store_row *const *rows, size_t count);

    /* Appends a table of these rows, one at least. The store stays as it is. Any thread. ERR_UNSUPPORTED: this machine
     * does not let it be made just now, and the log says why. */
    int (*table_make)(void *store, store_next_row_fn next, void *context, struct buf *out);
    /* Writes a table's rows, all or nothing. Of their keys the store has no row, or the very same. All that was written
     * before is durable first, and they are when it returns. The writer's; an error is final. */
    int (*table_take)(void *store, const struct store_table *table);

    /* The writer may keep back rows that change with nearly every batch. It leaves them out of
     * write_part and hands them over with a later `write`, after which the store is as if each had
     * come with its own batch. Nothing that was written in parts becomes durable before that
     * `write`, and it has to come before a view, a checkpoint or a replacement. These three are a
     * write buffer's; they are NULL in a store that would gain nothing. */
    int (*write_part)(void *store, struct store_batch *batch);
    /* Whether so much waits for the rows kept back that the next call should be `write`. */
    bool (*wants_rest)(void *store);
    /* To be called after a `write`: keeps what comes next apart, so that a flush can make all
     * before it durable even while further parts are written. */
    int (*cut)(void *store);
    /* A hint: the next writes may have to wait until earlier ones are below. Does not wait itself.
     * NULL: they never do. */
    bool (*write_waits)(void *store);

    /* How many bytes of rows write_rows should get at most, given the free disk space. Quick; any
     * thread. NULL: there is no limit. */
    uint64_t (*write_bytes_max)(void *store);

    /* A hint from whoever stands in front of this store: programs use it just now, though it may see nothing of that.
     * Any thread. NULL in a store that would gain nothing. */
    void (*note_use)(void *store);

    /* ERR_NOT_FOUND; a value found is pinned until value_release. view NULL: as of now. */
    int (*get)(void *store, const struct store_view *view, struct bytes key,
               struct store_value *out);
    /* Like `get` without a view, but it may return only the first STORE_HEAD_BYTES of a large
     * value. NULL in a store that would gain nothing. */
    int (*get_head)(void *store, struct bytes key, struct store_value *out);
    void (*value_release)(void *store, struct store_value *value);
    /* Up to STORE_EXPECTED_MAX keys that `get` will ask for next, without a view. Fetches what is
     * in memory of their rows into the processor's cache, for all at once; otherwise each get would
     * wait for the memory several times. NULL in a store that would gain nothing. */
    void (*expect)(void *store, const struct bytes *keys, size_t count);

    /* The first key from `key` on, as of now, in place of what `out` has; empty: there is none. False: it is not
     * known, as that would take long or has failed. NULL in a store that would gain nothing. */
    bool (*next_key)(void *store, struct bytes key, struct buf *out);

    struct store_view *(*view_open)(void *store);
    /* A view of only the keys with these prefixes; reading another key is a bug. Unlike view_open,
     * it usually causes no flush. NULL in a store that would gain nothing. */
    struct store_view *(*view_open_prefixes)(void *store, const struct store_prefixes *prefixes);
    void (*view_close)(void *store, struct store_view *view);
    /* Iterators of this view will go through many rows each, so the disk is read in large pieces. NULL in a store that
     * would gain nothing. */
    void (*view_read_ahead)(void *store, struct store_view *view);
    /* For whoever reads a range piece by piece, each with an iterator of its own: true when the next one should go to
     * `bound` only (`backward`: begin there), as an iterator costs something for every row in memory that it could
     * come to. There may be no row left in that piece, and more behind it. Any bound is right; this one is cheap.
     * NULL in a store that would gain nothing. */
    bool (*shorten)(void *store, const struct store_view *view, const struct store_piece *piece,
                    struct buf *bound);
    /* Keys in [from, to), ascending; `to` empty: to the end. Destroy before closing the view. */
    struct store_iterator *(*iterator_create)(void *store, const struct store_view *view,
                                              struct bytes from, struct bytes to);
    /* The same rows, descending: `iterator_next` goes to the key before. */
    struct store_iterator *(*iterator_create_backward)(void *store, const struct store_view *view,
                                                       struct bytes from, struct bytes to);
    /* Creates an iterator over the current rows in two steps. The first fixes the point in time,
     * and neither reads the disk nor skips entries. The second must follow before any other use;
     * the bounds are borrowed until then. Both are NULL except in a write buffer. */
    struct store_iterator *(*iterator_prepare)(void *store, struct bytes from, struct bytes to,
                                               bool backward);
    void (*iterator_start)(struct store_iterator *iterator);
    bool (*iterator_valid)(const struct store_iterator *iterator);
    struct bytes (*iterator_key)(const struct store_iterator *iterator); /* until next/destroy */
    struct bytes (*iterator_value)(const struct store_iterator *iterator);
    void (*iterator_next)(struct store_iterator *iterator);
    int (*iterator_error)(const struct store_iterator *iterator);
    void (*iterator_destroy)(struct store_iterator *iterator);

    int (*flush)(void *store); /* everything written before the call is durable after it */
    /* A consistent copy as files in `dir` (which must not exist), hard-linked where possible. */
    int (*checkpoint)(void *store, const char *dir);
    /* Reads every row of such a copy from the disk, past all caches: ERR_CORRUPT when a checksum
     * fails, ERR_BUSY when *stop became true. It may leave a file of its own in `dir`. */
    int (*check_copy)(void *store, const char *dir, const atomic_bool *stop);
    /* Closes, replaces all files by those of `dir` (same file system; it is used up), opens again.
     * After a crash at any point either the old files are whole or `dir` is, and replaying it
     * finishes the job. */
    int (*replace)(void *store, const char *dir);
    uint64_t (*approximate_bytes)(void *store, struct bytes from, struct bytes to);
    /* Samples the rows that approximate_bytes omits because they are only in memory. `take` must not
     * use the store. Any thread. NULL: it omits none. */
    void (*sample_unflushed)(void *store, store_sampled_fn take, void *context);
    /* Everything in [from, to) was deleted: gives its disk space back in the background. Does not
     * wait. A store so small that it has never merged keeps it until it does. */
    void (*reclaim)(void *store, struct bytes from, struct bytes to);
};

struct store {
    const struct store_ops *ops;
    void *store;
};

static inline int store_get_head(const struct store *store, struct bytes key,
                                 struct store_value *out)
{
    *out = (struct store_value){0};
    return store->ops->get_head != NULL ? store->ops->get_head(store->store, key, out)
                                        : store->ops->get(store->store, NULL, key, out);
}

/* Values from here on are better written in smaller pieces: nothing is won by sorting many
 * together, and RocksDB keeps them in files of their own, which merging leaves alone. */
#define STORE_LARGE_VALUE_BYTES ((size_t)8 * 1024)

#define STORE_MEMTABLE_BYTES_DEFAULT    (64ull * 1024 * 1024) /* also a write buffer's table */
#define STORE_BLOCK_CACHE_BYTES_DEFAULT (64ull * 1024 * 1024)

struct store_rocksdb_options { /* 0: the default */
    uint64_t memtable_bytes;
    uint64_t block_cache_bytes;
    /* Rows of fewer bytes gather in the memtable, and get no table of their own. Each view brings some, and eight
     * tables, however small, are a merge of all that they overlap. Default: 1 MiB, or 4096 rows. */
    uint64_t table_bytes_min;
    uint32_t compaction_threads; /* concurrent compactions, and parts of one; default 1 */
    bool statistics;             /* RocksDB counts what it does, for store_rocksdb_metrics */
    bool tracks_garbage;         /* for space/store_space.h */
    /* Not 0: the store fits its own writes into the free space. `reserve` then computes how much of
     * this is kept free on a disk of a given size. */
    uint64_t reserve_bytes;
    uint64_t (*reserve)(uint64_t reserve_bytes, uint64_t disk_bytes);
    /* For tests, which need ingestion and MANIFEST rotation with little data. */
    uint64_t ingest_bytes_min;   /* replaces the 1 MiB above */
    uint64_t manifest_bytes_max; /* default 4 MiB */
};
/* Opens or creates. `why` names the path and RocksDB's own words. gives *out. */
int store_rocksdb_open(const char *dir, const struct store_rocksdb_options *options,
                       struct store *out, char *why, size_t why_size) MUST_USE;
void store_rocksdb_close(struct store *store);
/* Appends what RocksDB tells of itself, as metrics; less while its files are being replaced. Any
 * thread, while it is open. */
void store_rocksdb_metrics(const struct store *store, struct buf *out);

#endif
