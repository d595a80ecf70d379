/* The shared log while it is open: commits, checkpoints, and logs that join and leave.
 *
 * Invariants:
 *   1. Every byte before a log's `durable_to` is synced in its own segment, or is in a durable
 *      record of the shared log. Only bytes of active segments are of the second kind.
 *   2. A log has a durable marker while it has such bytes.
 *   3. A marker's member file is durable for as long as the marker may exist.
 *   4. A closed log has a marker only if the shared log is disabled. The segments of a disabled
 *      shared log do not change, so wal_open can read them. */
#include "raft/wal/shared_internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "base/threads/worker.h"

#include <stdatomic.h>
#include <stdio.h>

METRIC(shared_log_commit_count, COUNTER, "syncs of the shared log")
METRIC(shared_log_record_count, COUNTER, "syncs of replicas' logs that the shared log replaced")
METRIC(shared_log_checkpoint_count, COUNTER, "checkpoints of the shared log")

enum { SEGMENT_BYTES_DEFAULT = 8 * 1024 * 1024, RECORD_TERM = 1, WHY_BYTES = 1024 };

/* The checkpoints' own descriptor of a log's active segment. The kernel reports a write-back error
 * once to each descriptor, so neither the log nor a checkpoint can hide one from the other. */
struct shared_file {
    struct vfs_file *file;
    uint32_t ref_count;
    bool is_dirty; /* it has records that no checkpoint has begun to cover */
};

struct shared_files {
    ARRAY(struct shared_file *) list;
};

struct shared_log {
    struct shared_log_options options;
    char dir[VFS_PATH_BYTES_MAX];
    struct worker *worker; /* NULL: there is no thread */
    atomic_bool is_disabled;
    atomic_bool is_full;
    atomic_bool has_failed_checkpoint;
    atomic_bool is_needed; /* by a log that is not open, so the directory must stay */
    atomic_uint member_count;

    /* The committing thread. */
    struct rng rng;
    ARRAY(struct wal *) added;
    ARRAY(struct raft_entry) records;

    pthread_mutex_t checkpoint_lock; /* held throughout a checkpoint; taken before `lock` */
    pthread_mutex_t lock;            /* its holder owns `wal`, the files and their fields */
    struct wal *wal;                 /* NULL: it was disabled from the start */
    struct shared_files files;
};

static void disable(struct shared_log *log, const char *action, const char *reason)
{
    if (!atomic_exchange(&log->is_disabled, true)) {
        log_event(LOG_WARN, "shared_log.disabled", "dir=%s action=%s reason=\"%s\"", log->dir,
                  action, reason);
    }
}

bool shared_log_is_available(const struct shared_log *log)
{
    return !log->is_disabled && !log->is_full;
}

/* NULL is fine. */
static void file_unref(struct shared_log *log, struct shared_file *file)
{
    if (file == NULL) {
        return;
    }
    pthread_mutex_lock(&log->lock);
    bool is_last = --file->ref_count == 0;
    for (size_t i = 0; is_last && i < log->files.list.count; i++) {
        if (log->files.list.items[i] == file) {
            ARRAY_REMOVE(&log->files.list, i);
        }
    }
    pthread_mutex_unlock(&log->lock);
    if (is_last) {
        (void)log->options.vfs->close(log->options.vfs->context, file->file);
        free(file);
    }
}

/* ---- checkpoints ---- */

/* Returns false if no checkpoint is due. Otherwise `kept` is the first segment to keep, and the
 * segments before it are obsolete once the `dirty` files are synced. */
static bool checkpoint_begin(struct shared_log *log, struct wal_segment_header *kept,
                             struct shared_files *dirty)
{
    pthread_mutex_lock(&log->lock);
    bool is_due = !log->is_disabled && log->wal->segments.count > SHARED_LOG_CHECKPOINT_SEGMENTS;
    if (is_due) {
        *kept = wal__active(log->wal)->header;
    }
    for (size_t i = 0; is_due && i < log->files.list.count; i++) {
        struct shared_file *file = log->files.list.items[i];
        if (file->is_dirty) {
            file->is_dirty = false;
            file->ref_count++;
            ARRAY_PUSH(&dirty->list, file);
        }
    }
    pthread_mutex_unlock(&log->lock);
    return is_due;
}

/* Unlike wal_compact, it writes the base file while commits continue. */
static int compact(struct shared_log *log, const struct wal_segment_header *kept)
{
    int error = wal__base_write(log->wal, kept->start, kept->sequence, &log->wal->membership);
    if (error != 0) {
        return error;
    }
    pthread_mutex_lock(&log->lock);
    pthread_mutex_lock(&log->wal->lock);
    wal_index_compact(&log->wal->index, kept->start);
    pthread_mutex_unlock(&log->wal->lock);
    error = wal__segments_retire(log->wal, kept->sequence);
    log->is_full = log->wal->segments.count >= SHARED_LOG_SEGMENTS_MAX;
    pthread_mutex_unlock(&log->lock);
    metric_add(&shared_log_checkpoint_count, 1);
    return error;
}

/* Returns the error of a log's sync. */
static int checkpoint(struct shared_log *log)
{
    const struct vfs *vfs = log->options.vfs;
    struct wal_segment_header kept;
    struct shared_files dirty = {};
    if (!checkpoint_begin(log, &kept, &dirty)) {
        return 0;
    }
    int sync_error = 0;
    for (size_t i = 0; i < dirty.list.count; i++) {
        if (sync_error == 0 && !MUTANT(shared_checkpoint_not_synced)) {
            sync_error = vfs->sync(vfs->context, dirty.list.items[i]->file);
            log->has_failed_checkpoint = sync_error != 0;
        }
        file_unref(log, dirty.list.items[i]);
    }
    ARRAY_DEINIT(&dirty.list);
    int error = sync_error != 0 || log->is_disabled ? sync_error : compact(log, &kept);
    if (error != 0) {
        disable(log, "checkpoint", err_text(error));
    }
    return sync_error;
}

void shared_log_maintain(struct shared_log *log)
{
    pthread_mutex_lock(&log->checkpoint_lock);
    int error = checkpoint(log);
    pthread_mutex_unlock(&log->checkpoint_lock);
    if (error != 0 && log->options.fatal != NULL) {
        log->options.fatal(log->options.context,
                           "syncing a replica's log failed; see the `vfs.failed` event, and check "
                           "the disk before restarting; no acknowledged write is lost");
    }
    if (!log->is_disabled && wal_prepare_spares(log->wal) != 0) {
        LOG_DBG("shared_log.no_spare", "dir=%s", log->dir); /* the next segment grows instead */
    }
}

static bool run_maintenance(void *context, bool stopping)
{
    if (!stopping) {
        shared_log_maintain(context);
    }
    return true;
}

static void request_maintenance(struct shared_log *log)
{
    if (log->worker != NULL) {
        /* There is one request for each segment, so few can be waiting. */
        int error = worker_add(log->worker, run_maintenance, log);
        ASSERT_CMP(error, ==, 0);
    }
}

/* ---- joining and leaving ---- */

static int join(struct shared_log *log, struct wal *wal)
{
    char name[WAL_NAME_BYTES_MAX];
    uint64_t token = rng_next(&log->rng);
    wal->sharing.log = log;
    wal->sharing.token = token;
    log->member_count++;
    wal__name(name, token, SHARED_MEMBER_SUFFIX);
    int error = shared_link_write(log->options.vfs, log->dir, name, token, wal->dir);
    return error != 0 ? error
                      : shared_link_write(wal->vfs, wal->dir, SHARED_MARKER_NAME, token, log->dir);
}

/* After an error the log syncs itself, and the next commit tries again. */
static void open_active_segment(struct shared_log *log, struct wal *wal)
{
    char name[WAL_NAME_BYTES_MAX];
    char path[VFS_PATH_BYTES_MAX];
    struct vfs_file *opened;
    uint64_t sequence = wal__active(wal)->header.sequence;
    wal__name(name, sequence, WAL_SEGMENT_SUFFIX);
    if (wal__path(wal, name, path) != 0 ||
        wal->vfs->open(wal->vfs->context, path, VFS_READ | VFS_WRITE, &opened) != 0) {
        return;
    }
    file_unref(log, wal->sharing.file); /* that segment was synced when the next one began */
    wal->sharing.file = mem_alloc(sizeof(struct shared_file));
    *wal->sharing.file = (struct shared_file){.file = opened, .ref_count = 1};
    wal->sharing.sequence = sequence;
    /* Without its copy, the log must sync what it wrote before the descriptor was open. That sync
     * also covers the segment's header, and seals the previous segment. */
    buf_clear(&wal->sharing.record);
    pthread_mutex_lock(&log->lock);
    ARRAY_PUSH(&log->files.list, wal->sharing.file);
    pthread_mutex_unlock(&log->lock);
}

void shared_log__sync_failed(struct wal *wal)
{
    if (!MUTANT(shared_failed_sync_ignored)) {
        wal->sharing.has_failed_sync = true;
        disable(wal->sharing.log, "sync", wal->dir);
    }
}

static int make_self_contained(struct shared_log *log, struct wal *wal)
{
    /* After a failed sync, a second one proves nothing. Only a replay writes the pages again. */
    if (wal->sharing.has_failed_sync || log->has_failed_checkpoint) {
        return ERR_IO;
    }
    int error = 0;
    if (wal->sharing.owes_sync && !MUTANT(shared_close_not_synced)) {
        error = wal->vfs->sync(wal->vfs->context, wal__active(wal)->file);
        if (error == 0 && wal__failed(wal) == 0) {
            error = wal__write_mark(wal);
        }
    }
    return error != 0 ? error : shared_log__remove_marker(wal->vfs, wal->dir);
}

void shared_log__leave(struct wal *wal)
{
    struct shared_log *log = wal->sharing.log;
    char name[WAL_NAME_BYTES_MAX];
    char path[VFS_PATH_BYTES_MAX];
    wal__name(name, wal->sharing.token, SHARED_MEMBER_SUFFIX);
    if (make_self_contained(log, wal) != 0) {
        log->is_needed = true;
        disable(log, "close", wal->dir);
        /* Invariant 4: wait for a checkpoint or commit that is in progress. */
        pthread_mutex_lock(&log->checkpoint_lock);
        pthread_mutex_lock(&log->lock);
        pthread_mutex_unlock(&log->lock);
        pthread_mutex_unlock(&log->checkpoint_lock);
    } else if (vfs_path(path, log->dir, name) == 0) {
        (void)wal->vfs->remove(wal->vfs->context, path); /* a leftover matches no marker */
    }
    file_unref(log, wal->sharing.file);
    buf_deinit(&wal->sharing.record);
    log->member_count--;
}

/* ---- commits ---- */

bool shared_log_add(struct shared_log *log, struct wal *wal)
{
    struct wal_sharing *sharing = &wal->sharing;
    const struct wal_segment *active = wal__active(wal);
    if (!shared_log_is_available(log) || wal->durable_to == active->end || wal__failed(wal) != 0) {
        return false;
    }
    int error = sharing->log == NULL ? join(log, wal) : 0;
    if (error != 0) {
        disable(log, "join", err_text(error));
        return false;
    }
    ASSERT(sharing->log == log);
    if (sharing->sequence != active->header.sequence) {
        open_active_segment(log, wal);
        return false;
    }
    if (sharing->record.size != WAL_SHARED_HEADER_BYTES + active->end - wal->durable_to) {
        return false; /* the copy lacks a group */
    }
    store_u64(sharing->record.data, sharing->token);
    store_u64(sharing->record.data + 8, active->header.sequence);
    store_u64(sharing->record.data + 16, active->header.salt);
    store_u64(sharing->record.data + 24, wal->durable_to);
    ARRAY_PUSH(&log->added, wal);
    return true;
}

/* Under the lock. */
static int write_records(struct shared_log *log)
{
    ARRAY_RESIZE(&log->records, log->added.count);
    for (size_t i = 0; i < log->added.count; i++) {
        struct wal_sharing *sharing = &log->added.items[i]->sharing;
        sharing->file->is_dirty = true;
        log->records.items[i] = (struct raft_entry){
            .position = {.index = log->wal->index.last.index + 1 + i, .term = RECORD_TERM},
            .kind = RAFT_ENTRY_COMMAND,
            .data = buf_view(&sharing->record),
        };
    }
    const struct wal_append append = {.entries = log->records.items,
                                      .entry_count = log->records.count};
    size_t segment_count = log->wal->segments.count;
    int error = wal_write(log->wal, &append);
    error = error != 0 ? error : wal_make_durable(log->wal);
    if (error != 0) {
        disable(log, "commit", err_text(error));
    } else if (log->wal->segments.count > segment_count) {
        log->is_full = log->wal->segments.count >= SHARED_LOG_SEGMENTS_MAX;
        request_maintenance(log);
    }
    return error;
}

void shared_log_commit(struct shared_log *log)
{
    if (log->added.count == 0) {
        return;
    }
    pthread_mutex_lock(&log->lock);
    bool is_durable = !log->is_disabled && write_records(log) == 0;
    pthread_mutex_unlock(&log->lock);
    if (is_durable) {
        for (size_t i = 0; i < log->added.count; i++) {
            log->added.items[i]->sharing.owes_sync = true;
            wal__advance_durable(log->added.items[i]);
        }
        metric_add(&shared_log_commit_count, 1);
        metric_add(&shared_log_record_count, log->added.count);
    }
    log->added.count = 0;
}

void shared_log_mark(struct shared_log *log)
{
    pthread_mutex_lock(&log->lock);
    int error = log->is_disabled ? 0 : wal_mark(log->wal);
    if (error != 0) {
        disable(log, "commit", err_text(error));
    }
    pthread_mutex_unlock(&log->lock);
}

/* ---- opening and closing ---- */

static void start_empty(struct shared_log *log)
{
    const struct vfs *vfs = log->options.vfs;
    char why[WHY_BYTES] = "";
    if (shared_log_replay(vfs, log->dir, why, sizeof(why)) != 0) {
        log->is_needed = true;
        disable(log, "replay", why);
        return;
    }
    struct wal_options options = wal_options_default();
    options.segment_bytes =
        log->options.segment_bytes != 0 ? log->options.segment_bytes : SEGMENT_BYTES_DEFAULT;
    options.spare_segments = 1;
    options.recycled_max = SHARED_LOG_CHECKPOINT_SEGMENTS + 1;
    options.seed = rng_next(&log->rng) | 1;
    struct wal_recovery recovery = {};
    int error = vfs_make_dirs(vfs, log->dir);
    if (error == 0) {
        error = wal_open(vfs, log->dir, &options, NULL, 0, &log->wal, &recovery, why, sizeof(why));
    }
    wal_recovery_free(&recovery);
    if (error != 0) {
        disable(log, "create", err_text(error));
    }
}

int shared_log_open(const struct shared_log_options *options, struct shared_log **out, char *why,
                    size_t why_size)
{
    struct shared_log *log = mem_calloc(1, sizeof(*log));
    int error = shared_link_normalize(options->dir, log->dir);
    if (error == 0 && !options->has_no_thread) {
        error = worker_create(&log->worker);
    }
    if (error != 0) {
        (void)snprintf(why, why_size, "cannot open the shared log %s: %s", options->dir,
                       err_text(error));
        free(log);
        return error;
    }
    log->options = *options;
    log->options.dir = log->dir;
    log->options.vfs = options->vfs != NULL ? options->vfs : vfs_system();
    rng_init(&log->rng, options->seed != 0 ? options->seed : rng_seed_from_system());
    pthread_mutex_init(&log->checkpoint_lock, NULL);
    pthread_mutex_init(&log->lock, NULL);
    start_empty(log);
    request_maintenance(log);
    *out = log;
    return 0;
}

void shared_log_close(struct shared_log *log)
{
    if (log == NULL) {
        return;
    }
    worker_destroy(log->worker);
    ASSERT(log->member_count == 0);
    wal_close(log->wal);
    if (!log->is_needed) {
        /* The next replay removes what an error leaves. */
        (void)log->options.vfs->remove_tree(log->options.vfs->context, log->dir);
    }
    ARRAY_DEINIT(&log->added);
    ARRAY_DEINIT(&log->records);
    ARRAY_DEINIT(&log->files.list);
    pthread_mutex_destroy(&log->checkpoint_lock);
    pthread_mutex_destroy(&log->lock);
    free(log);
}
