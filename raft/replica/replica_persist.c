/* The persist worker: what must be durable. Writes of the core, the identity file, compaction of
 * the log.
 *
 * Jobs that wait are run as one batch: every write goes to the log, then one sync makes them all
 * durable, then what was held for each is sent, in order, right from here: the loop need not wake
 * up first. A job that is not a plain write (an install, a compaction, the identity) first settles
 * what came before it.
 *
 * Plain writes of several replicas can share that sync (raft/wal/shared_log.h).
 *
 * A failed write or sync is final: the replica stops, nothing held is sent, nothing is retried
 * (after a failed fsync the kernel may have dropped the pages while calling them clean).
 *
 * The log uses buffered I/O, because O_DIRECT and RWF_DSYNC make a prewritten page durable no
 * sooner. Spare segments and SST files are written in small parts, because a commit's sync waits
 * for all writes in flight. */
#include "raft/replica/replica_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/mutant.h"
#include "base/threads/scope.h"
#include "raft/replica/storage/loss_marker.h"
#include "raft/replica/storage/log_entry.h"
#include "raft/wal/shared_log.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    SMALL_BYTES_MAX = 1024, /* a command or a few: with more, more is on its way to listen to */
    SHARED_BYTES_MAX = 128 * 1024, /* a larger write would delay the other replicas */
    SHARED_ALONE_BYTES_MAX = 4096, /* without another replica, a second copy of more saves nothing */
};

struct held_frame {
    uint64_t peer;
    struct buf frame;
    enum frame_kind kind;
};

enum persist_kind { PERSIST_WRITE, PERSIST_COMPACT, PERSIST_IDENTITY, PERSIST_FOUND };

struct persist_job {
    struct replica_job base;
    enum persist_kind kind;

    /* PERSIST_WRITE: a private copy of the core's write */
    struct raft_write write; /* its pointers point below */
    struct raft_entry *entries;
    struct raft_snapshot *chunk_snapshot;
    struct raft_snapshot *install;
    struct held_frame *held;
    size_t held_count;
    char *ready_path;    /* of an install, once done */
    bool install_failed; /* its stream was not intact */
    uint64_t settled_ns;

    /* PERSIST_COMPACT */
    struct raft_position compact_base;

    struct raft_membership *members; /* PERSIST_COMPACT: at its base; PERSIST_FOUND: the first */

    uint64_t log_time_ms; /* PERSIST_COMPACT: in; install: out */
    uint64_t foundation;  /* PERSIST_IDENTITY, and below */
    uint32_t peer_count;
    struct identity_peer peers[IDENTITY_PEERS_MAX];
    bool has_lost_entries;
    struct raft_position lost;
};

/* ---- loop: making jobs ----------------------------------------------------------------------- */

static void persist_done(struct replica_job *base);
static void persist_release(struct replica_job *base);
static const struct replica_job_ops persist_ops = {
    .run = NULL, .done = persist_done, .release = persist_release};

static struct persist_job *job_create(struct replica *replica, enum persist_kind kind,
                                      const char *name)
{
    struct persist_job *job = mem_calloc(1, sizeof(*job));
    replica__job_init(&job->base, replica, REPLICA_PERSIST, name, &persist_ops);
    job->kind = kind;
    return job;
}

static void hold_frame(void *context, uint64_t peer, struct buf *frame, enum frame_kind kind)
{
    struct persist_job *job = context;
    if (MUTANT(held_message_sent_early)) {
        job->base.replica->env.send(job->base.replica->env.context, peer, frame, kind);
        return;
    }
    struct held_frame *held = &job->held[job->held_count++];
    held->peer = peer;
    held->frame = *frame;
    held->kind = kind;
    buf_init(frame);
}

/* The messages are encoded now, while they are ours to look at, and sent by the worker. */
static void hold_messages(struct persist_job *job, const struct raft_ready *ready)
{
    struct replica *replica = job->base.replica;
    struct outbox outbox;
    if (ready->held_count == 0) {
        return;
    }
    outbox_init(&outbox);
    for (size_t i = 0; i < ready->held_count; i++) {
        outbox_add(&outbox, &ready->held[i]);
    }
    job->held = mem_calloc(outbox.count, sizeof(job->held[0]));
    outbox_flush(&outbox, &replica->sender, hold_frame, job);
    outbox_deinit(&outbox);
}

static void copy_write(struct persist_job *job, const struct raft_write *write)
{
    job->write = *write;
    if (write->entry_count > 0) {
        job->entries = mem_dup(write->entries, write->entry_count * sizeof(write->entries[0]));
        for (size_t i = 0; i < write->entry_count; i++) {
            blob_ref(job->entries[i].owner);
        }
    }
    job->write.entries = job->entries;
    if (write->chunk_snapshot != NULL) {
        job->chunk_snapshot = mem_dup(write->chunk_snapshot, sizeof(*write->chunk_snapshot));
        blob_ref(write->chunk_owner);
    }
    job->write.chunk_snapshot = job->chunk_snapshot;
    if (write->install != NULL) {
        job->install = mem_dup(write->install, sizeof(*write->install));
    }
    job->write.install = job->install;
}

static void learn_log_times(struct replica *replica, const struct raft_write *write)
{
    /* The newest command entry has the largest time: they never go back along the log. */
    for (size_t i = write->entry_count; i > 0; i--) {
        struct log_entry_reader entry;
        if (write->entries[i - 1].kind == RAFT_ENTRY_COMMAND &&
            log_entry_open(write->entries[i - 1].data, &entry) == 0) {
            /* A leader's entries carry its own reckoning, and only in whole milliseconds. */
            if (replica->status.state == RAFT_LEADER) {
                replica__log_time_seen(replica, entry.time_ms);
            } else {
                if (!MUTANT(log_time_not_followed)) {
                    (MUTANT(log_time_leaps) ? replica__log_time_seen
                                            : replica__log_time_follow)(replica, entry.time_ms);
                }
            }
            replica->log_time_behind_install = true;
            return;
        }
    }
}

static uint64_t entries_bytes(const struct raft_write *write)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < write->entry_count && bytes <= SHARED_BYTES_MAX; i++) {
        bytes += write->entries[i].data.size;
    }
    return bytes;
}

/* Version 0.4.0 ignores the marker of a log that depends on a shared log. So a group shares only
 * once it can no longer be downgraded. */
static bool may_use_shared_log(struct replica *replica)
{
    const struct raft_status *status = &replica->status;
    if (status->membership.position.index <= status->commit) {
        replica->committed_level = status->membership.level;
    }
    return replica->options.shared_log != NULL &&
           (replica->committed_level >= NODE_LEVEL_V0_5 || MUTANT(shared_log_at_old_level)) &&
           shared_log_is_available(replica->options.shared_log);
}

static bool has_attachment(struct replica *replica, const struct raft_write *write)
{
    const struct attached_log log = replica__log(replica);
    for (size_t i = 0; i < write->entry_count; i++) {
        char *path = attached_log_path(&log, &write->entries[i]);
        if (path != NULL) {
            free(path);
            return true;
        }
    }
    return false;
}

void replica__write_submit(struct replica *replica, const struct raft_ready *ready)
{
    const struct raft_write *write = &ready->write;
    struct persist_job *job = job_create(replica, PERSIST_WRITE, "write");
    copy_write(job, write);
    hold_messages(job, ready);
    if (write->install != NULL) {
        replica->log_time_behind_install = false;
    }
    learn_log_times(replica, write);
    if (write->truncate_from != 0) {
        replica__compaction_truncated(replica, write->truncate_from);
    }
    replica__compaction_appended(replica, write->entries, write->entry_count);
    bool is_plain = write->chunk_snapshot == NULL && write->install == NULL;
    uint64_t bytes = entries_bytes(write);
    job->base.is_routine = is_plain;
    job->base.is_small = is_plain && bytes <= SMALL_BYTES_MAX;
    job->base.can_share = is_plain && bytes <= SHARED_BYTES_MAX && may_use_shared_log(replica) &&
                          !has_attachment(replica, write);
    if (write->install != NULL) {
        ASSERT(!replica->install_pending);
        replica->install_pending = true;
        job->base.name = "install";
    }
    replica__submit(replica, &job->base);
}

void replica__compact_submit(struct replica *replica, struct raft_position base,
                             const struct raft_membership *membership)
{
    struct persist_job *job = job_create(replica, PERSIST_COMPACT, "compact");
    job->compact_base = base;
    job->members = mem_dup(membership, sizeof(*membership));
    job->log_time_ms = replica__log_time(replica); /* at least that of every entry so far */
    replica__submit(replica, &job->base);
}

void replica__identity_submit(struct replica *replica)
{
    struct persist_job *job = job_create(replica, PERSIST_IDENTITY, "identity");
    job->foundation = replica->identity.foundation;
    job->has_lost_entries = replica->loss.id != 0;
    job->lost = replica->loss.lost;
    job->peer_count = replica->identity.peer_count;
    memcpy(job->peers, replica->identity.peers, sizeof(job->peers));
    replica__submit(replica, &job->base);
}

void replica__found_submit(struct replica *replica, const struct raft_membership *membership)
{
    struct persist_job *job = job_create(replica, PERSIST_FOUND, "found");
    job->members = mem_dup(membership, sizeof(*membership));
    replica__submit(replica, &job->base);
}

/* ---- worker ---------------------------------------------------------------------------------- */

static int run_chunk(struct persist_worker *worker, const struct raft_write *write)
{
    return snapshot_staging_write(&worker->staging, write->chunk_snapshot->id, write->chunk_offset,
                                  write->chunk);
}

/* Log time must survive the entries that carried it. It may be less than the last time: see replica__log_time_follow. */
static int store_log_time(struct replica *replica, uint64_t log_time_ms)
{
    struct persist_worker *worker = &replica->persist;
    if (log_time_ms == worker->stored.log_time_ms ||
        (MUTANT(stored_log_time_only_grows) && log_time_ms < worker->stored.log_time_ms)) {
        return 0;
    }
    worker->stored.log_time_ms = log_time_ms;
    return identity_store(replica->env.vfs, replica->dir, &worker->stored);
}

static int run_install(struct replica *replica, struct persist_job *job)
{
    struct persist_worker *worker = &replica->persist;
    const struct raft_snapshot *snapshot = job->install;
    if (MUTANT(log_reset_before_snapshot) &&
        wal_reset(worker->wal, snapshot->position, &snapshot->membership) != 0) {
        return ERR_IO;
    }
    int error = snapshot_staging_finish(&worker->staging, snapshot, &job->ready_path);
    if (error == ERR_CORRUPT) {
        log_event(LOG_WARN, "snapshot.not_intact",
                  "group=%" PRIu64 " replica=%" PRIu64 " index=%" PRIu64 " "
                  "advice=the_snapshot_is_requested_again",
                  replica->options.group_id, replica->options.replica_id, snapshot->position.index);
        job->install_failed = true;
        return 0;
    }
    if (error == 0) {
        job->log_time_ms = worker->staging.log_time_ms;
        error = MUTANT(snapshot_without_log_time) ? 0 : store_log_time(replica, job->log_time_ms);
    }
    if (error == 0) {
        error = MUTANT(log_kept_after_snapshot)
                    ? 0
                    : wal_reset(worker->wal, snapshot->position, &snapshot->membership);
        worker->unsynced = false; /* a reset is durable and nothing older is left */
    }
    const struct attached_log log = replica__log(replica);
    return error != 0 ? error : attached_log_sweep(&log);
}

static bool run_write(struct replica *replica, struct persist_job *job)
{
    struct persist_worker *worker = &replica->persist;
    const struct raft_write *write = &job->write;
    int error;
    if (job->chunk_snapshot != NULL) {
        error = run_chunk(worker, write);
        if (error != 0) {
            replica__disk_failed(replica, error, "writing a received snapshot");
            return false;
        }
    }
    if (job->install != NULL) {
        error = run_install(replica, job);
        if (error != 0) {
            replica__disk_failed(replica, error, "installing a received snapshot");
            return false;
        }
    }
    if (write->entry_count == 0 && write->truncate_from == 0 &&
        (!write->hard_state_changed || MUTANT(vote_not_written))) {
        return true;
    }
    struct wal_append append = {
        .truncate_from = write->truncate_from,
        .entries = write->entries,
        .entry_count = write->entry_count,
        .hard_state = write->hard_state_changed ? &write->hard_state : NULL,
    };
    const struct attached_log log = replica__log(replica);
    error = attached_log_write(&log, &append);
    if (error != 0) {
        replica__disk_failed(replica, error, "writing the log");
        return false;
    }
    worker->unsynced = true;
    return true;
}

static bool needs_sync(const struct replica *replica, struct replica_job *const *jobs, size_t count)
{
    bool must_sync = false;
    for (size_t i = 0; i < count; i++) {
        must_sync = must_sync || ((struct persist_job *)jobs[i])->write.must_sync;
    }
    return must_sync && replica->persist.unsynced && !MUTANT(reply_before_sync);
}

/* Makes the writes in jobs[0..count) durable and sends what was held for them. */
static bool settle(struct replica *replica, struct replica_job *const *jobs, size_t count)
{
    struct persist_worker *worker = &replica->persist;
    if (needs_sync(replica, jobs, count)) {
        int error = wal_make_durable(worker->wal);
        if (error != 0) {
            replica__disk_failed(replica, error, "syncing the log");
            return false;
        }
        worker->unsynced = false;
    }
    for (size_t i = 0; i < count; i++) {
        struct persist_job *job = (struct persist_job *)jobs[i];
        job->settled_ns = job->held_count == 0 ? clock_now_ns(replica->env.clock) : 0;
        for (size_t h = 0; h < job->held_count; h++) {
            replica__send(replica, job->held[h].peer, &job->held[h].frame, job->held[h].kind);
        }
    }
    /* The mark is not synced, so nobody need wait for it. */
    int error = MUTANT(sync_mark_not_written) ? 0 : wal_mark(worker->wal);
    if (error != 0) {
        replica__disk_failed(replica, error, "marking the log");
    }
    return error == 0;
}

static bool run_compact(struct replica *replica, struct persist_job *job)
{
    int error = MUTANT(log_time_lost_by_compaction) ? 0 : store_log_time(replica, job->log_time_ms);
    if (error == 0) {
        error = wal_compact(replica->persist.wal, job->compact_base, job->members);
    }
    const struct attached_log log = replica__log(replica);
    error = error != 0 ? error : attached_log_sweep(&log);
    if (error != 0) {
        replica__disk_failed(replica, error, "compacting the log");
    }
    return error == 0;
}

static bool run_identity(struct replica *replica, struct persist_job *job)
{
    struct identity *stored = &replica->persist.stored;
    stored->foundation = job->foundation;
    stored->peer_count = job->peer_count;
    memcpy(stored->peers, job->peers, sizeof(stored->peers));
    int error = identity_store(replica->env.vfs, replica->dir, stored);
    if (error == 0 && job->has_lost_entries) {
        error = loss_marker_store(replica->env.vfs, replica->dir, LOSS_MARKER_LOST, stored,
                                  job->lost);
    } else if (error == 0 && replica->persist.has_loss_marker) {
        error = loss_marker_remove(replica->env.vfs, replica->dir, LOSS_MARKER_LOST);
    }
    replica->persist.has_loss_marker = job->has_lost_entries;
    if (error != 0) {
        replica__disk_failed(replica, error, "writing the identity file");
    }
    return error == 0;
}

/* The log's base decides: where it names the first members, the group is founded, and the identity
 * follows it (replica_recover.c). */
static bool run_found(struct replica *replica, struct persist_job *job)
{
    struct persist_worker *worker = &replica->persist;
    int error = wal_reset(worker->wal, (struct raft_position){0, 0}, job->members);
    worker->unsynced = false;
    if (error == 0) {
        worker->stored.foundation = job->members->foundation;
        error = identity_store(replica->env.vfs, replica->dir, &worker->stored);
    }
    if (error != 0) {
        replica__disk_failed(replica, error, "bootstrapping the group");
    }
    return error == 0;
}

void replica__persist_run(struct replica_job *const *jobs, size_t count)
{
    struct replica *replica = jobs[0]->replica;
    size_t settled = 0;
    for (size_t i = 0; i < count; i++) {
        ASSERT(jobs[i]->worker == REPLICA_PERSIST);
        struct persist_job *job = (struct persist_job *)jobs[i];
        bool plain = job->kind == PERSIST_WRITE && job->install == NULL;
        bool fine = !replica->dead;
        if (fine && !plain) {
            fine = settle(replica, jobs + settled, i - settled);
            settled = i;
        }
        if (fine) {
            switch (job->kind) {
            case PERSIST_WRITE:
                fine = run_write(replica, job);
                break;
            case PERSIST_COMPACT:
                fine = run_compact(replica, job);
                break;
            case PERSIST_IDENTITY:
                fine = run_identity(replica, job);
                break;
            case PERSIST_FOUND:
                fine = run_found(replica, job);
                break;
            }
        }
        if (!fine) {
            return;
        }
    }
    (void)settle(replica, jobs + settled, count - settled);
}

/* ---- worker: several replicas ---------------------------------------------------------------- */

typedef void (*shared_step_fn)(struct replica *replica, struct replica_job *const *jobs,
                               size_t count);

/* Calls `step` for each live replica with its jobs, in its scope. */
static void for_each_replica(struct replica_job *const *jobs, size_t count, shared_step_fn step)
{
    for (size_t from = 0, to = 0; from < count; from = to) {
        struct replica *replica = jobs[from]->replica;
        while (to < count && jobs[to]->replica == replica) {
            to++;
        }
        if (!replica->dead) {
            struct scope *previous = scope_enter(replica->scope);
            step(replica, jobs + from, to - from);
            (void)scope_enter(previous);
        }
    }
}

static void write_and_add(struct replica *replica, struct replica_job *const *jobs, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!run_write(replica, (struct persist_job *)jobs[i])) {
            return;
        }
    }
    replica->persist.syncs_alone =
        needs_sync(replica, jobs, count) &&
        !shared_log_add(replica->options.shared_log, replica->persist.wal);
}

static void settle_covered(struct replica *replica, struct replica_job *const *jobs, size_t count)
{
    if (!replica->persist.syncs_alone) {
        (void)settle(replica, jobs, count);
    }
}

static void settle_uncovered(struct replica *replica, struct replica_job *const *jobs, size_t count)
{
    if (replica->persist.syncs_alone) {
        (void)settle(replica, jobs, count);
    }
}

static void run_alone(struct replica *, struct replica_job *const *jobs, size_t count)
{
    replica__persist_run(jobs, count);
}

void replica_jobs_run_shared(struct replica_job *const *jobs, size_t count)
{
    ASSERT_CMP(count, >, 0);
    struct shared_log *log = jobs[0]->replica->options.shared_log;
    for (size_t i = 0; i < count; i++) {
        ASSERT(jobs[i]->can_share);
        ASSERT(jobs[i]->replica->options.shared_log == log);
    }
    uint64_t bytes = 0;
    for (size_t i = 0; i < count; i++) {
        bytes += entries_bytes(&((struct persist_job *)jobs[i])->write);
    }
    if (jobs[0]->replica == jobs[count - 1]->replica && bytes > SHARED_ALONE_BYTES_MAX) {
        for_each_replica(jobs, count, run_alone);
        return;
    }
    struct scope *previous = scope_enter(NULL); /* the shared log belongs to the process */
    for_each_replica(jobs, count, write_and_add);
    shared_log_commit(log);
    for_each_replica(jobs, count, settle_covered);
    shared_log_mark(log);
    for_each_replica(jobs, count, settle_uncovered); /* last, so that no other waits for a sync */
    (void)scope_enter(previous);
}

/* ---- loop: done ------------------------------------------------------------------------------ */

static void persist_done(struct replica_job *base)
{
    struct replica *replica = base->replica;
    struct persist_job *job = (struct persist_job *)base;
    switch (job->kind) {
    case PERSIST_WRITE:
        if (job->install_failed) {
            replica->install_pending = false;
            raft_core_install_failed(replica->core, job->write.seq);
        } else if (job->install != NULL) {
            replica->install_pending = false;
            if (!replica->log_time_behind_install) {
                (MUTANT(log_time_leaps_past_snapshot)
                     ? replica__log_time_seen
                     : replica__log_time_follow)(replica, job->log_time_ms);
            }
            replica__compaction_reset(replica);
            replica__restore_submit(replica, job->install, job->ready_path);
        }
        raft_core_persisted(replica->core, job->write.seq);
        replica->durable_ns = job->settled_ns;
        break;
    case PERSIST_COMPACT:
        replica->compaction.compacting = false;
        break;
    case PERSIST_IDENTITY:
        replica__identity_stored(replica);
        break;
    case PERSIST_FOUND:
        replica__founded(replica, job->members);
        break;
    }
}

static void persist_release(struct replica_job *base)
{
    struct persist_job *job = (struct persist_job *)base;
    for (size_t i = 0; i < job->write.entry_count; i++) {
        blob_unref(job->entries[i].owner);
    }
    free(job->entries);
    for (size_t i = 0; i < job->held_count; i++) {
        buf_deinit(&job->held[i].frame);
    }
    free(job->held);
    if (job->chunk_snapshot != NULL) {
        blob_unref(job->write.chunk_owner);
    }
    free(job->chunk_snapshot);
    free(job->install);
    free(job->members);
    free(job->ready_path);
    free(job);
}
