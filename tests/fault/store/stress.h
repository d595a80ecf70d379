/* A randomized stress test of the real store against an in-memory model (docs/internals/rocksdb.md).
 *
 *     stress_main.c   runs each seed as a series of worker processes, and restarts after a crash
 *     stress_worker.c opens the store as the server does, checks recovery, and runs the steps
 *     stress_steps.c  the operations that a step can be
 *
 * Tiny memtables and SST files make several levels form quickly. Half of the seeds also read and
 * flush from a second thread. After SIGKILL, a full disk or a failed call at a random write,
 * sync, link or rename, the store must hold one complete state no older than the last flush.
 *
 * The mutants sequence_number_zero, failed_ingestion_loses_file and view_stale_after_failure
 * each disable one guard. With the first, about half of the seeds fail. */
#ifndef TESTS_STORE_STRESS_H
#define TESTS_STORE_STRESS_H

#include "fault/store/model.h"
#include "shardkv/store/store_rocksdb_internal.h"
#include "shardkv/store/write_buffer.h"

enum {
    STRESS_VIEWS = 4,
    STRESS_CHECKPOINTS = 2,
    STRESS_STATES_PER_STEP = 12, /* at most, including those of recoveries */
};

enum stress_event { /* counted, to show that a run reached them */
                    EVENT_KILL,
                    EVENT_DISK_ERROR,
                    EVENT_LOST_SUFFIX,
                    EVENT_TABLE_TAKEN,
                    EVENT_COMPACTION_UNDER_VIEW,
                    EVENT_THREE_LEVELS,
                    EVENT_BLOB_FILES,
                    EVENT_BLOB_GC,
                    EVENT_RESTORE,
                    EVENT_SEQUENCE_ZERO_OPENED,
                    EVENT_CONCURRENT_READ,
                    EVENT_COUNT,
};

/* One seed's run. In shared memory: it survives the workers. */
struct stress_run {
    uint64_t seed;
    uint32_t step_count;
    uint32_t next_step;
    uint32_t restart_count;
    bool verbose;
    atomic_bool fault_armed; /* the worker may die or stop with a disk error */
    char dir[VFS_PATH_BYTES_MAX];
    struct model_history *history;
    struct {
        bool complete;
        uint32_t position;
    } checkpoints[STRESS_CHECKPOINTS];
    _Atomic uint64_t events[EVENT_COUNT];
};

struct stress_worker {
    struct stress_run *run;
    struct model_history *history;
    struct rng rng; /* seeded again for each step, so a crash does not shift later choices */
    struct store_rocksdb_options rocksdb_options;
    struct write_buffer_options buffer_options;
    uint32_t large_percent; /* of the writes: those with values for blob files */
    bool forces_blob_gc; /* the store itself enables it only when half of the bytes are garbage */
    struct store rocksdb;
    struct store store; /* the write buffer over `rocksdb` */
    struct {
        struct store_view *view; /* NULL: the slot is free */
        uint32_t position;
    } views[STRESS_VIEWS];
    bool has_background; /* a second thread reads and flushes */
    bool background_runs;
    atomic_bool background_stops;
    pthread_t background;
};

/* Runs steps until the last is done or a fault ends the process. */
void stress_worker_run(struct stress_run *run);
void stress_step(struct stress_worker *worker);

/* Returns if `error` is 0. After an injected fault it stops the worker, as a server stops. */
void stress_check(struct stress_worker *worker, const char *action, int error);
const char *stress_path(const struct stress_worker *worker, const char *name,
                        char out[VFS_PATH_BYTES_MAX]);
struct store_rocksdb *stress_rocksdb(const struct stress_worker *worker);
void stress_open(struct stress_worker *worker);
void stress_close(struct stress_worker *worker);
/* Pause ends all reads and views, as the state machine's gate does around replace(). */
void stress_pause(struct stress_worker *worker);
void stress_resume(struct stress_worker *worker);
/* Scans everything and compares it with one position. */
void stress_verify(const struct stress_worker *worker, const struct store_view *view,
                   uint32_t position);
void stress_close_view(struct stress_worker *worker, uint32_t slot);

#endif
