/* The operations of store_stress. Each runs on the writer's thread. See stress.h. */
#include "base/assert.h"
#include "fault/store/faults.h"
#include "fault/store/stress.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>

static void acknowledge(struct stress_worker *worker, bool durable)
{
    worker->history->acknowledged = worker->history->started;
    if (durable) {
        worker->history->durable = worker->history->started;
    }
}

static void remove_tree(const char *path)
{
    int error = vfs_system()->remove_tree(vfs_system()->context, path);
    ASSERT(error == 0);
}

/* ---- writes ---- */

struct change { /* one batch, and the state after it */
    struct stress_worker *worker;
    struct model_state *state;
    struct store_batch *batch;
    bool large;
};

static struct change change_begin(struct stress_worker *worker)
{
    return (struct change){worker, model_draft(worker->history),
                           worker->store.ops->batch_create(worker->store.store),
                           rng_chance(&worker->rng, worker->large_percent, 100)};
}

static void change_put(struct change *change, uint32_t number)
{
    struct stress_worker *worker = change->worker;
    uint8_t key[MODEL_KEY_BYTES_MAX];
    struct buf value = {0};
    bool large = change->large && rng_chance(&worker->rng, 1, 4);
    uint32_t version =
        rng_chance(&worker->rng, 1, 30) ? VERSION_EMPTY : model_new_version(worker->history, large);
    change->state->versions[number] = version;
    model_value(number, version, &value);
    if (rng_chance(&worker->rng, 1, 2)) {
        worker->store.ops->batch_give(change->batch, model_key(number, key), &value);
    } else {
        worker->store.ops->batch_put(change->batch, model_key(number, key), buf_view(&value));
    }
    buf_deinit(&value);
}

static void change_delete(struct change *change, uint32_t number)
{
    uint8_t key[MODEL_KEY_BYTES_MAX];
    change->state->versions[number] = VERSION_ABSENT;
    change->worker->store.ops->batch_delete(change->batch, model_key(number, key));
}

static void change_commit(struct change *change)
{
    struct stress_worker *worker = change->worker;
    const struct store_ops *ops = worker->store.ops;
    model_start(worker->history);
    int error =
        (change->state->partial ? ops->write_part : ops->write)(worker->store.store, change->batch);
    ops->batch_destroy(change->batch);
    stress_check(worker, "write", error);
    acknowledge(worker, false);
}

static void write_scattered(struct stress_worker *worker, bool partial)
{
    struct change change = change_begin(worker);
    struct key_range range = model_random_range(&worker->rng, MODEL_KEYS);
    for (uint64_t left = rng_between(&worker->rng, 1, 40); left > 0; left--) {
        uint32_t number = (uint32_t)rng_between(&worker->rng, range.from, range.to - 1);
        (rng_chance(&worker->rng, 1, 4) ? change_delete : change_put)(&change, number);
    }
    change.state->partial = partial;
    change_commit(&change);
}

static void step_write(struct stress_worker *worker)
{
    write_scattered(worker, false);
}

static void step_write_in_parts(struct stress_worker *worker)
{
    for (uint64_t left = rng_between(&worker->rng, 1, 3); left > 0; left--) {
        write_scattered(worker, true);
    }
    write_scattered(worker, false);
    if (rng_chance(&worker->rng, 1, 3)) {
        stress_check(worker, "cut", worker->store.ops->cut(worker->store.store));
    }
}

/* Consecutive keys, as a migration writes them; often between two keys that change all the time. */
static void step_load(struct stress_worker *worker)
{
    struct change change = change_begin(worker);
    struct key_range range = model_random_range(&worker->rng, change.large ? 60 : 300);
    for (uint32_t number = range.from; number < range.to; number++) {
        change_put(&change, number);
    }
    if (rng_chance(&worker->rng, 1, 2)) {
        change_put(&change, 0);
        change_put(&change, MODEL_KEYS - 1);
    }
    change_commit(&change);
}

static void step_flush(struct stress_worker *worker)
{
    stress_check(worker, "flush", worker->store.ops->flush(worker->store.store));
    acknowledge(worker, true);
}

/* The store has no range tombstones. It drops a shard key by key, and then calls reclaim. */
static void delete_range(struct stress_worker *worker, struct key_range range)
{
    struct change change = change_begin(worker);
    for (uint32_t number = range.from; number < range.to; number++) {
        if (change.state->versions[number] != VERSION_ABSENT) {
            change_delete(&change, number);
        }
    }
    change_commit(&change);
}

static void step_delete_range(struct stress_worker *worker)
{
    uint8_t from[MODEL_KEY_BYTES_MAX];
    uint8_t to[MODEL_KEY_BYTES_MAX];
    struct key_range range = model_random_range(&worker->rng, MODEL_KEYS / 2);
    delete_range(worker, range);
    step_flush(worker);
    worker->store.ops->reclaim(worker->store.store, model_key(range.from, from),
                               model_key(range.to, to));
}

/* ---- SST files that are made elsewhere ---- */

struct row_source {
    const struct model_state *state;
    struct key_range rest;
    uint8_t key[MODEL_KEY_BYTES_MAX];
    struct buf value;
};

/* store_next_row_fn */
static bool next_row(void *context, struct store_row *row)
{
    struct row_source *source = context;
    for (; source->rest.from < source->rest.to; source->rest.from++) {
        uint32_t number = source->rest.from;
        if (source->state->versions[number] != VERSION_ABSENT) {
            model_value(number, source->state->versions[number], &source->value);
            *row =
                (struct store_row){model_key(number, source->key), buf_view(&source->value), false};
            source->rest.from++;
            return true;
        }
    }
    return false;
}

/* Fills the absent keys of the range in *state, and writes all its rows to an SST file. */
static void make_table(struct stress_worker *worker, struct model_state *state,
                       struct key_range range, const char *path, struct buf *out)
{
    for (uint32_t number = range.from; number < range.to; number++) {
        if (state->versions[number] == VERSION_ABSENT) {
            bool large = rng_chance(&worker->rng, worker->large_percent, 1000);
            state->versions[number] = model_new_version(worker->history, large);
        }
    }
    struct row_source source = {.state = state, .rest = range};
    stress_check(worker, "table_make",
                 worker->store.ops->table_make(worker->store.store, next_row, &source, out));
    buf_deinit(&source.value);
    remove_tree(path); /* the store may share the previous file of this name */
    stress_check(worker, "writing an SST file",
                 vfs_write_synced(vfs_system(), path, buf_view(out)));
}

/* As a restore does. A second take is the replay of the same log entry. */
static void step_take_table(struct stress_worker *worker)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf bytes = {0};
    struct key_range range = model_random_range(&worker->rng, 300);
    if (rng_chance(&worker->rng, 1, 2)) {
        delete_range(worker, range);
    }
    make_table(worker, model_draft(worker->history), range, stress_path(worker, "table", path),
               &bytes);
    model_start(worker->history);
    for (uint64_t left = rng_chance(&worker->rng, 1, 5) ? 2 : 1; left > 0; left--) {
        const struct store_table table = {buf_view(&bytes),
                                          rng_chance(&worker->rng, 3, 4) ? path : NULL};
        stress_check(worker, "table_take",
                     worker->store.ops->table_take(worker->store.store, &table));
        acknowledge(worker, true);
    }
    worker->run->events[EVENT_TABLE_TAKEN]++;
    buf_deinit(&bytes);
}

/* ---- reads ---- */

/* Slot 0 is filled first and released rarely, like the view of a slow backup. */
static void step_open_view(struct stress_worker *worker)
{
    uint32_t slot = (uint32_t)rng_below(&worker->rng, STRESS_VIEWS);
    slot = worker->views[0].view == NULL ? 0 : (slot == 0 ? 1 : slot);
    stress_close_view(worker, slot);
    worker->views[slot].view = worker->store.ops->view_open(worker->store.store);
    worker->views[slot].position = worker->history->acknowledged;
    if (rng_chance(&worker->rng, 1, 2)) {
        worker->store.ops->view_read_ahead(worker->store.store, worker->views[slot].view);
    }
}

static void step_close_views(struct stress_worker *worker)
{
    for (uint32_t slot = 0; slot < STRESS_VIEWS; slot++) {
        if (rng_chance(&worker->rng, slot == 0 ? 2 : 6, 8)) {
            stress_close_view(worker, slot);
        }
    }
}

static void step_read(struct stress_worker *worker)
{
    struct model_state seen;
    uint64_t slot = rng_below(&worker->rng, STRESS_VIEWS * 2);
    const struct store_view *view = slot < STRESS_VIEWS ? worker->views[slot].view : NULL;
    uint32_t position = view != NULL ? worker->views[slot].position : worker->history->acknowledged;
    struct key_range range = model_random_range(&worker->rng, 300);
    bool backward = rng_chance(&worker->rng, 1, 2);
    const char *what = "gets";
    switch (rng_below(&worker->rng, 3)) {
    case 0:
        for (uint32_t number = range.from; number < range.to; number++) {
            model_get(&worker->store, view, number, &seen);
        }
        break;
    case 1:
        what = backward ? "a backward scan" : "a scan";
        range.from = rng_chance(&worker->rng, 1, 10) ? 0 : range.from;
        range.to = rng_chance(&worker->rng, 1, 10) ? MODEL_KEYS : range.to;
        model_scan(&worker->store, view, range, backward, &seen);
        break;
    default:
        what = backward ? "a backward scan in pages" : "a scan in pages";
        model_scan_pages(&worker->store, view, range, backward, &seen);
        break;
    }
    model_expect(worker->history, &seen,
                 &(struct model_expectation){what, range, position, position, false});
}

/* ---- compactions ---- */

static void count_shape(struct stress_worker *worker)
{
    struct store_rocksdb *db = stress_rocksdb(worker);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db->db);
    unsigned levels = 0;
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        levels |= 1u << rocksdb_livefiles_level(files, i);
    }
    rocksdb_livefiles_destroy(files);
    _Atomic uint64_t *events = worker->run->events;
    events[EVENT_THREE_LEVELS] += __builtin_popcount(levels) >= 3;
    events[EVENT_BLOB_FILES] += store__property(db, "rocksdb.num-blob-files") > 0;
    events[EVENT_BLOB_GC] +=
        worker->forces_blob_gc && store__property(db, "rocksdb.num-blob-files") >= 4;
    events[EVENT_COMPACTION_UNDER_VIEW] += store__property(db, "rocksdb.num-snapshots") > 0;
}

/* Background compactions run all the time. This one makes their effect independent of timing. */
static void step_compact(struct stress_worker *worker)
{
    uint8_t from[MODEL_KEY_BYTES_MAX];
    uint8_t to[MODEL_KEY_BYTES_MAX];
    struct key_range range = model_random_range(&worker->rng, MODEL_KEYS);
    struct bytes first = model_key(range.from, from);
    struct bytes last = model_key(range.to, to);
    step_flush(worker);
    count_shape(worker);
    rocksdb_compact_range(stress_rocksdb(worker)->db, (const char *)first.data, first.size,
                          (const char *)last.data, last.size);
    stress_verify(worker, NULL, worker->history->acknowledged);
}

/* ---- checkpoints and replace ---- */

static const char *checkpoint_path(const struct stress_worker *worker, uint64_t slot,
                                   char out[VFS_PATH_BYTES_MAX])
{
    char name[32];
    snprintf(name, sizeof(name), "checkpoint%u", (unsigned)slot);
    return stress_path(worker, name, out);
}

static void step_checkpoint(struct stress_worker *worker)
{
    char path[VFS_PATH_BYTES_MAX];
    const atomic_bool stop = false;
    uint64_t slot = rng_below(&worker->rng, STRESS_CHECKPOINTS);
    worker->run->checkpoints[slot].complete = false;
    remove_tree(checkpoint_path(worker, slot, path));
    stress_check(worker, "checkpoint", worker->store.ops->checkpoint(worker->store.store, path));
    stress_check(worker, "check_copy",
                 worker->store.ops->check_copy(worker->store.store, path, &stop));
    worker->run->checkpoints[slot].position = worker->history->acknowledged;
    worker->run->checkpoints[slot].complete = true;
}

/* The drafted state is what `dir` holds. */
static void replace(struct stress_worker *worker, const char *dir)
{
    stress_pause(worker);
    model_start(worker->history);
    stress_check(worker, "replace", worker->store.ops->replace(worker->store.store, dir));
    acknowledge(worker, true);
    stress_verify(worker, NULL, worker->history->acknowledged);
    stress_resume(worker);
}

static void step_restore_checkpoint(struct stress_worker *worker)
{
    char path[VFS_PATH_BYTES_MAX];
    uint64_t slot = rng_below(&worker->rng, STRESS_CHECKPOINTS);
    if (worker->run->checkpoints[slot].complete) {
        worker->run->checkpoints[slot].complete = false;
        *model_draft(worker->history) =
            worker->history->states[worker->run->checkpoints[slot].position];
        replace(worker, checkpoint_path(worker, slot, path));
        worker->run->events[EVENT_RESTORE]++;
    }
}

/* Ingests one file into a new database with plain RocksDB, which leaves sequence number 0. */
static void create_unguarded(struct stress_worker *worker, const char *dir, const char *file)
{
    struct store_rocksdb *db = stress_rocksdb(worker);
    char *message = NULL;
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_t *plain = rocksdb_open(options, dir, &message);
    if (message == NULL) {
        rocksdb_ingest_external_file(plain, &file, 1, db->ingest, &message);
        rocksdb_close(plain);
    }
    rocksdb_options_destroy(options);
    stress_check(worker, "creating a database", store__failed(db, "create", message));
}

/* Starts again from an empty database, or from a young one as release 0.2.0 wrote it. */
static void step_start_over(struct stress_worker *worker)
{
    char dir[VFS_PATH_BYTES_MAX];
    char file[VFS_PATH_BYTES_MAX];
    struct model_state *state = model_draft(worker->history);
    memset(state->versions, 0, sizeof(state->versions));
    remove_tree(stress_path(worker, "staged", dir));
    stress_check(worker, "mkdir", vfs_make_dirs(vfs_system(), dir));
    if (rng_chance(&worker->rng, 1, 2)) {
        struct buf bytes = {0};
        make_table(worker, state, model_random_range(&worker->rng, MODEL_KEYS / 2),
                   stress_path(worker, "table", file), &bytes);
        buf_deinit(&bytes);
        create_unguarded(worker, dir, file);
    }
    replace(worker, dir);
    worker->run->events[EVENT_SEQUENCE_ZERO_OPENED]++;
    /* Most writes end the special cases of a young database, so the others get a head start. */
    static void (*const openings[])(struct stress_worker *) = {step_load, step_take_table,
                                                               step_flush, step_open_view};
    for (uint64_t left = rng_below(&worker->rng, 5); left > 0; left--) {
        openings[rng_below(&worker->rng, sizeof(openings) / sizeof(openings[0]))](worker);
    }
}

/* ---- restarts and faults ---- */

static void step_reopen(struct stress_worker *worker)
{
    if (worker->run->fault_armed) {
        return; /* closing reports no errors, so it would promise nothing */
    }
    stress_close(worker);
    acknowledge(worker, true);
    stress_open(worker);
    stress_verify(worker, NULL, worker->history->acknowledged);
    stress_resume(worker);
}

static void step_kill(struct stress_worker *worker)
{
    worker->run->fault_armed = true;
    raise(SIGKILL);
}

static void step_arm_fault(struct stress_worker *worker)
{
    static const enum fault_kind kinds[] = {FAULT_KILL, FAULT_KILL, FAULT_DISK_FULL,
                                            FAULT_NO_SPACE_ONCE, FAULT_IO_ERROR_ONCE};
    if (!worker->run->fault_armed) {
        enum fault_kind kind = kinds[rng_below(&worker->rng, sizeof(kinds) / sizeof(kinds[0]))];
        worker->run->fault_armed = true;
        fault_arm(kind, (uint32_t)rng_between(&worker->rng, 1, 150));
    }
}

static const struct step {
    const char *name;
    uint32_t weight;
    void (*run)(struct stress_worker *worker);
} steps[] = {
    {"write", 40, step_write},
    {"write in parts", 10, step_write_in_parts},
    {"load", 30, step_load},
    {"delete range", 4, step_delete_range},
    {"take table", 12, step_take_table},
    {"flush", 8, step_flush},
    {"open view", 16, step_open_view},
    {"close views", 10, step_close_views},
    {"read", 45, step_read},
    {"compact", 5, step_compact},
    {"checkpoint", 4, step_checkpoint},
    {"restore checkpoint", 2, step_restore_checkpoint},
    {"start over", 3, step_start_over},
    {"reopen", 1, step_reopen},
    {"kill", 1, step_kill},
    {"arm fault", 4, step_arm_fault},
};

void stress_step(struct stress_worker *worker)
{
    uint32_t total = 0;
    for (size_t i = 0; i < sizeof(steps) / sizeof(steps[0]); i++) {
        total += steps[i].weight;
    }
    const struct step *step = steps;
    for (uint64_t pick = rng_below(&worker->rng, total); pick >= step->weight; step++) {
        pick -= step->weight;
    }
    if (worker->run->verbose) {
        fprintf(stderr, "step %u at position %u: %s\n", worker->run->next_step,
                worker->history->started, step->name);
    }
    step->run(worker);
}
