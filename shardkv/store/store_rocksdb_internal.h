/* What the files of store_rocksdb share: the only ones that include RocksDB's header. */
#ifndef SHARDKV_STORE_STORE_ROCKSDB_INTERNAL_H
#define SHARDKV_STORE_STORE_ROCKSDB_INTERNAL_H

#include "base/threads/scope.h"
#include "base/vfs/vfs.h"
#include "shardkv/store/store.h"

#include <pthread.h>
#include <rocksdb/c.h>

enum {
    STORE__TABLE_BYTES = 32 * 1024 * 1024,
    STORE__LEVEL1_BYTES = 128 * 1024 * 1024,
    STORE__ARENA_BLOCK_BYTES = 1024 * 1024,
    STORE__FILE_BUFFER_BYTES = 256 * 1024, /* RocksDB writes so much at once */
    STORE__VALUES_FILE_BYTES = 64 * 1024 * 1024, /* of a file of large values */
    /* Each merge of level 0 rewrites much of the level below, so it takes many tables at once; but
     * a get searches them all. */
    STORE__MERGE_LEVEL0_TABLES = 8,
    /* With more tables waiting to be merged, rows go through a memtable: there RocksDB slows the
     * writer down. */
    STORE__INGEST_LEVEL0_MAX = 16,
    STORE__INGEST_TABLES = 3, /* that are made of one write, at most */
    STORE__ASIDE_MAX = 2,     /* iterators; each has a buffer for each table that it is in */
};

struct store_view {
    const rocksdb_snapshot_t *snapshot;
    rocksdb_readoptions_t *read;
    bool reads_ahead;
};

/* Iterators that wait for the next piece of their view: see store_rocksdb_views.c. */
struct store__aside {
    pthread_mutex_t mutex;
    struct store_iterator *iterators[STORE__ASIDE_MAX]; /* the oldest first */
    size_t count;
    _Atomic uint64_t epoch; /* how often all were ended; one from before is not put here */
};

/* The options that change while the database is open. The sizes are 0 without a disk reserve,
 * except that of a resized memtable. */
struct store__tuning {
    uint64_t memtable_bytes, base_level_bytes, table_bytes;
    double blob_gc_share; /* of the blob files, oldest first, that compactions rewrite */
    bool paused;          /* automatic compactions */
    bool defers;          /* level 0 is compacted at twice the usual number of files */
    bool
        is_level0_deep; /* writers tolerate that: while deferring, and until those files are gone */
};

/* What is known about the garbage in the files. */
struct store__ledger {
    bool is_started;
    bool bottom_has_garbage;
    uint64_t garbage_bytes;
    uint64_t file_bytes, sequence; /* at the last update */
    uint64_t pinned_bytes;         /* garbage that a pass had to keep, */
    uint64_t pinned_before;        /* for snapshots before this sequence number; 0: none */
};

struct store__space {
    /* From store_rocksdb_options: */
    bool tracks_garbage;
    uint64_t memtable_bytes, reserve_bytes;
    uint64_t (*reserve)(uint64_t reserve_bytes, uint64_t disk_bytes);

    atomic_bool stopping, replacing;
    atomic_bool is_cramped; /* a compaction of the whole store in one step might not fit */
    _Atomic uint64_t write_bytes_max;
    _Atomic uint64_t new_garbage_bytes; /* not in the ledger yet */
    _Atomic uint64_t floor_bytes;       /* with less free space the pass is canceled; 0: no pass */

    pthread_mutex_t mutex; /* taken before open_lock */
    struct store__ledger ledger;

    pthread_mutex_t tuning_mutex; /* taken last */
    struct store__tuning tuning;
    double pass_blob_gc_share;
    uint64_t reads_counted_ns;       /* when db->read_count was last reset */
    uint64_t read_until_ns;          /* until then, the SST files count as being read */
    bool is_canceling;               /* a pass: automatic compactions pause */
    uint64_t resized_memtable_bytes; /* replaces memtable_bytes; 0: never resized */
};

/* A store's part in RocksDB's thread pools. store_rocksdb_threads.c guards it. */
struct store__threads {
    struct store_rocksdb *next; /* of the open stores */
    bool is_short_of_space;     /* for concurrent compactions */
    bool is_behind;             /* with its compactions */
    uint64_t busy_until_ns;
};

struct store_rocksdb {
    struct scope *scope; /* in which it was opened */
    char path[VFS_PATH_BYTES_MAX];
    char old_path[VFS_PATH_BYTES_MAX];
    char ingest_paths[STORE__INGEST_TABLES][VFS_PATH_BYTES_MAX];
    char table_path[VFS_PATH_BYTES_MAX]; /* of another store's, on its way in */
    /* Held while `db` is another one than before, for those who come past the owner's gate. */
    pthread_mutex_t open_lock;
    rocksdb_t *db;
    rocksdb_options_t *options;
    rocksdb_cache_t *blocks;
    rocksdb_readoptions_t *read;
    rocksdb_writeoptions_t *write;
    rocksdb_flushoptions_t *flush;
    rocksdb_envoptions_t *ingest_env;
    rocksdb_ingestexternalfileoptions_t *ingest;
    rocksdb_writebatch_t *large_rows; /* kept from one table of such to the next; NULL: none came */
    _Atomic uint64_t table_bytes_min;
    uint64_t ingest_bytes_min;
    _Atomic uint32_t merge_rests_times; /* as long as it has worked; the writer sets it */
    atomic_bool used;                   /* by programs, since a merge has looked */
    _Atomic uint64_t read_count;        /* gets and seeks */
    _Atomic uint64_t seek_count;        /* never reset */
    uint32_t compaction_threads;
    struct store__threads threads;
    struct store__aside aside;
    struct store__space space;
    struct memtable_sample *memtable_sample;
};

/* The error that `message` stands for, which is logged; 0 when there is none.
 * takes message (RocksDB's, or NULL) */
int store__failed(const struct store_rocksdb *db, const char *action, char *message);
/* ERR_IO if the store's scope has failed, else 0. Check it before anything that changes the files. */
int store__refusal(const struct store_rocksdb *db);
/* One of RocksDB's properties that are a number. */
uint64_t store__property(const struct store_rocksdb *db, const char *name);

/* Writes the empty key to the memtable without changing any row. Only the writer calls it. */
void store__touch_empty_key(struct store_rocksdb *db, char **message);

/* Of every iterator there is. gives */
rocksdb_readoptions_t *store__scan_options(void);

/* Turns RocksDB's per-row counters off for this thread, unless store_skips.h needs them. */
void store__set_perf_level(void);

/* Before rows are written. */
void store__end_aside(struct store_rocksdb *db);

/* Of store_ops, by the same names. */
struct store_view *store__view_open(void *store);
void store__view_close(void *store, struct store_view *view);
void store__view_read_ahead(void *store, struct store_view *view);
struct store_iterator *store__iterator_create(void *store, const struct store_view *view,
                                              struct bytes from, struct bytes to);
struct store_iterator *store__iterator_create_backward(void *store, const struct store_view *view,
                                                       struct bytes from, struct bytes to);
bool store__iterator_valid(const struct store_iterator *iterator);
struct bytes store__iterator_key(const struct store_iterator *iterator);
struct bytes store__iterator_value(const struct store_iterator *iterator);
void store__iterator_next(struct store_iterator *iterator);
int store__iterator_error(const struct store_iterator *iterator);
void store__iterator_destroy(struct store_iterator *iterator);

/* Merges of what is opened with db->options keep to db->merge_rests_times. */
void store__let_merges_rest(struct store_rocksdb *db);
/* What that should be while so many tables wait to be merged. */
uint32_t store__merge_rests_times(uint64_t level0_tables);

uint64_t store__level0_tables(const struct store_rocksdb *db);

/* store_rocksdb_threads.c. A store joins before it is opened, and leaves after it is closed. */
void store__join_pools(struct store_rocksdb *db);
void store__leave_pools(struct store_rocksdb *db);
/* A flush or a compaction may follow. */
void store__expect_work(struct store_rocksdb *db);
void store__update_pools(struct store_rocksdb *db, bool is_short_of_space, bool is_behind);
/* Whether another store urgently needs a compaction thread. */
bool store__others_are_behind(const struct store_rocksdb *db);

/* space/store_rocksdb_budget.c */
struct store__disk {
    uint64_t size_bytes, free_bytes, reserve_bytes;
};
struct store__disk store__measure_disk(const struct store_rocksdb *db);
/* The target size of the level below level 0, if the disk is large enough. */
uint64_t store__base_level_bytes(uint64_t memtable_bytes);
/* Adapts the options to the free space and to the blob garbage. Returns store_space.backlogged. */
bool store__tune(struct store_rocksdb *db);
struct store__tuning store__current_tuning(struct store_rocksdb *db);
/* With more files in level 0, rows go through a memtable. */
uint64_t store__ingest_level0_max(const struct store__tuning *tuning);
uint64_t store__write_bytes_max(void *store);
/* Waits until the memtables and `bytes` more fit on the disk. ERR_NO_SPACE after store_space_stop;
 * also returns store__refusal. */
int store__await_space(struct store_rocksdb *db, uint64_t bytes);
/* *barely: the rows are known to fit only as an SST file. */
int store__await_space_for_rows(struct store_rocksdb *db, const struct store_row *const *rows,
                                size_t count, bool *barely);

/* space/store_rocksdb_reclaim.c. Call the first before the rows are written. */
void store__note_garbage(struct store_rocksdb *db, const struct store_row *const *rows,
                         size_t count);
/* Whether a pass could fill the disk between two checks of its watcher. Its compaction filter then
 * calls store__hold_pass regularly, which waits for the cancellation if that is due. */
bool store__pass_is_tight(const struct store_rocksdb *db);
void store__hold_pass(const struct store_rocksdb *db);

/* RocksDB leaves the output of a canceled compaction on the disk until it next searches the
 * directory for unused files, hours later. This starts the search. */
int store__delete_unused_files(const struct store_rocksdb *db);
/* Use it instead of rocksdb_set_options: see store_rocksdb_deletions.c. It stops the replica if any
 * of RocksDB's writes fails meanwhile. */
int store__set_options(const struct store_rocksdb *db, int count, const char *const *names,
                       const char *const *values);

/* Before the database is opened and the staging files are removed: see store_rocksdb_recovery.c. */
int store__restore_ingested_files(const struct store_rocksdb *db);

/* store_ops.table_make, table_take */
int store__table_make(void *store, store_next_row_fn next, void *context, struct buf *out);
int store__table_take(void *store, const struct store_table *table);
/* store_ops.note_use */
void store__note_use(void *store);
/* store_ops.write_rows */
int store__write_rows(void *store, const struct store_row *const *rows, size_t count);
/* store_ops.next_key */
bool store__next_key(void *store, struct bytes key, struct buf *out);
/* The same, as tables; count > 0. All that was written before is durable with them. */
int store__ingest(struct store_rocksdb *db, const struct store_row *const *rows, size_t count);

#endif
