/* The process that owns the store. See stress.h. */
#include "base/assert.h"
#include "base/threads/thread.h"
#include "fault/store/faults.h"
#include "fault/store/stress.h"
#include "shardkv/store/store_failure.h"

#include <stdio.h>
#include <unistd.h>

enum { KIB = 1024, BACKGROUND_PAUSE_US = 300 };

static const struct key_range all_keys = {0, MODEL_KEYS};

const char *stress_path(const struct stress_worker *worker, const char *name,
                        char out[VFS_PATH_BYTES_MAX])
{
    int error = vfs_path(out, worker->run->dir, name);
    ASSERT(error == 0);
    return out;
}

struct store_rocksdb *stress_rocksdb(const struct stress_worker *worker)
{
    return worker->rocksdb.store;
}

void stress_verify(const struct stress_worker *worker, const struct store_view *view,
                   uint32_t position)
{
    struct model_state seen;
    model_scan(&worker->store, view, all_keys, false, &seen);
    model_expect(worker->history, &seen,
                 &(struct model_expectation){view != NULL ? "a view's full scan" : "a full scan",
                                             all_keys, position, position, false});
}

void stress_close_view(struct stress_worker *worker, uint32_t slot)
{
    if (worker->views[slot].view != NULL) {
        stress_verify(worker, worker->views[slot].view, worker->views[slot].position);
        worker->store.ops->view_close(worker->store.store, worker->views[slot].view);
        worker->views[slot].view = NULL;
    }
}

/* ---- the background thread ---- */

/* A read that overlaps writes must equal one state between its start and its end. */
static void read_concurrently(struct stress_worker *worker, struct rng *rng)
{
    struct model_state seen;
    struct model_expectation expected = {.first = worker->history->acknowledged};
    if (rng_chance(rng, 1, 2)) {
        expected.what = "a concurrent get";
        expected.range = model_random_range(rng, 1);
        model_get(&worker->store, NULL, expected.range.from, &seen);
    } else {
        expected.what = "a concurrent scan";
        expected.range = model_random_range(rng, 100);
        model_scan(&worker->store, NULL, expected.range, rng_chance(rng, 1, 2), &seen);
    }
    expected.last = worker->history->started;
    model_expect(worker->history, &seen, &expected);
    worker->run->events[EVENT_CONCURRENT_READ]++;
}

static void *background_main(void *context)
{
    struct stress_worker *worker = context;
    struct rng rng;
    rng_init(&rng, worker->run->seed + worker->history->acknowledged);
    while (!worker->background_stops) {
        if (rng_chance(&rng, 1, 50)) {
            int error = worker->store.ops->flush(worker->store.store);
            if (error != 0 && !fault_struck()) {
                model_fail("a concurrent flush failed: %s", err_text(error));
            }
        } else {
            read_concurrently(worker, &rng);
        }
        usleep(BACKGROUND_PAUSE_US);
    }
    return NULL;
}

void stress_pause(struct stress_worker *worker)
{
    if (worker->background_runs) {
        worker->background_stops = true;
        pthread_join(worker->background, NULL);
        worker->background_runs = false;
    }
    for (uint32_t slot = 0; slot < STRESS_VIEWS; slot++) {
        stress_close_view(worker, slot);
    }
}

/* Shrinks files and levels, so that a few hundred KiB fill several levels. */
static void shrink_levels(struct stress_worker *worker)
{
    static const char *const names[] = {"target_file_size_base",
                                        "max_bytes_for_level_base",
                                        "max_bytes_for_level_multiplier",
                                        "arena_block_size",
                                        "blob_file_size",
                                        "level0_file_num_compaction_trigger",
                                        "soft_pending_compaction_bytes_limit",
                                        "enable_blob_garbage_collection"};
    const char *const values[] = {"16384",
                                  "32768",
                                  "3",
                                  "4096",
                                  "65536",
                                  worker->run->seed % 2 == 0 ? "8" : "3",
                                  "0", /* compactions are concurrent even without a backlog */
                                  worker->forces_blob_gc ? "true" : "false"};
    int count = sizeof(names) / sizeof(names[0]);
    stress_check(worker, "set_options",
                 store__set_options(stress_rocksdb(worker), count, names, values));
}

void stress_resume(struct stress_worker *worker)
{
    shrink_levels(worker);
    if (worker->has_background) {
        worker->background_stops = false;
        int error = thread_start(&worker->background, "stress-reader", background_main, worker);
        ASSERT(error == 0);
        worker->background_runs = true;
    }
}

/* ---- opening and closing ---- */

void stress_close(struct stress_worker *worker)
{
    stress_pause(worker);
    write_buffer_close(&worker->store);
    store_rocksdb_close(&worker->rocksdb);
}

void stress_check(struct stress_worker *worker, const char *action, int error)
{
    if (error == 0) {
        return;
    }
    if (!fault_struck()) {
        model_fail("%s failed without an injected fault: %s", action, err_text(error));
    }
    /* A server exits at once or closes its store, depending on which thread meets the error. */
    if (worker->rocksdb.store != NULL && stress_rocksdb(worker)->db != NULL &&
        rng_chance(&worker->rng, 1, 2)) {
        stress_close(worker);
    }
    _exit(STORE_FAILURE_EXIT);
}

void stress_open(struct stress_worker *worker)
{
    char path[VFS_PATH_BYTES_MAX];
    char why[VFS_PATH_BYTES_MAX] = "";
    int error = store_rocksdb_open(stress_path(worker, "state", path), &worker->rocksdb_options,
                                   &worker->rocksdb, why, sizeof(why));
    stress_check(worker, why, error);
    error = write_buffer_open(&worker->rocksdb, &worker->buffer_options, &worker->store);
    ASSERT(error == 0);
}

/* The same for every worker of a seed. */
static void choose_options(struct stress_worker *worker)
{
    static const uint32_t large_percents[] = {0, 3, 25};
    struct rng rng;
    rng_init(&rng, worker->run->seed);
    uint64_t memtable_bytes = (uint64_t)16 * KIB << rng_below(&rng, 4);
    worker->rocksdb_options.memtable_bytes = memtable_bytes;
    worker->rocksdb_options.table_bytes_min = memtable_bytes / 8;
    worker->rocksdb_options.ingest_bytes_min = 1;
    worker->rocksdb_options.block_cache_bytes = (uint64_t)64 * KIB << rng_below(&rng, 6);
    worker->rocksdb_options.manifest_bytes_max = (uint64_t)KIB << rng_below(&rng, 6);
    worker->buffer_options.table_bytes_max = memtable_bytes;
    worker->buffer_options.seed = rng_next(&rng);
    worker->buffer_options.row_cache_bytes = rng_chance(&rng, 3, 4) ? 8 * KIB * KIB : 0;
    worker->large_percent = large_percents[rng_below(&rng, 3)];
    worker->has_background = rng_chance(&rng, 1, 2);
    worker->forces_blob_gc = rng_chance(&rng, 2, 3);
    worker->rocksdb_options.compaction_threads = rng_chance(&rng, 1, 2) ? 4 : 1;
}

/* The store must hold one whole state that is not older than the last durable one. */
static void check_recovery(struct stress_worker *worker)
{
    struct model_history *history = worker->history;
    struct model_state seen = {0};
    model_scan(&worker->store, NULL, all_keys, false, &seen);
    model_expect(history, &seen,
                 &(struct model_expectation){"the scan after a restart", all_keys, history->durable,
                                             history->started, true});
    struct model_state *draft = model_draft(history);
    if (!bytes_equal(bytes_of(draft->versions, sizeof(seen.versions)),
                     bytes_of(seen.versions, sizeof(seen.versions)))) {
        worker->run->events[EVENT_LOST_SUFFIX]++;
    }
    *draft = seen;
    model_start(history);
    history->acknowledged = history->started;
    history->durable = history->started;
}

void stress_worker_run(struct stress_run *run)
{
    struct stress_worker worker = {.run = run, .history = run->history};
    choose_options(&worker);
    rng_init(&worker.rng, ~run->seed * 1000003 + run->restart_count);
    if (rng_chance(&worker.rng, 1, 4)) { /* a crash during recovery or creation */
        run->fault_armed = true;
        fault_arm(FAULT_KILL, (uint32_t)rng_between(&worker.rng, 1, 25));
    }
    stress_open(&worker);
    check_recovery(&worker);
    stress_resume(&worker);
    while (run->next_step < run->step_count) {
        rng_init(&worker.rng, run->seed * 1000003 + run->next_step);
        run->next_step++;
        stress_step(&worker);
    }
    stress_verify(&worker, NULL, worker.history->acknowledged);
    stress_close(&worker);
}
