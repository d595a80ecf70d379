/* The **shared log** makes the logs of several replicas durable with one sync.
 *
 * Each log still writes every group to its own segment. A commit copies the groups that are not
 * durable yet into the shared log, and syncs only that. A log **depends** on the shared log from
 * its first commit until wal_close, and has a marker file for that time. wal_open replays the
 * copies if it finds the marker. See "Shared log" in wal_format.md.
 *
 *   wal_write(a); shared_log_add(log, a); wal_write(b); shared_log_add(log, b);
 *   shared_log_commit(log);
 *   wal_make_durable(a); wal_make_durable(b);    no I/O for a log that the commit covered
 *   (acknowledge); shared_log_mark(log);
 *
 * A commit is only an optimization, so it reports no error: wal_make_durable syncs each log that
 * the commit did not cover. After a disk error, the shared log is **disabled** until it is closed.
 *
 * One thread at a time may add, commit and mark. It must own the logs from add to commit. Other
 * logs may be written, synced and closed meanwhile. */
#ifndef RAFT_WAL_SHARED_LOG_H
#define RAFT_WAL_SHARED_LOG_H

#include "base/error.h"
#include "base/vfs/vfs.h"

struct shared_log;
struct wal;

enum {
    SHARED_LOG_CHECKPOINT_SEGMENTS = 4, /* a checkpoint is due once so many are full */
    SHARED_LOG_SEGMENTS_MAX = 12,       /* with so many, commits pause until a checkpoint ends */
};

struct shared_log_options {
    const struct vfs *vfs; /* NULL: the system's */
    /* Belongs to the shared log alone, which removes it when it is not needed. This path and those
     * of the logs must be all absolute or all relative. */
    const char *dir;
    uint64_t segment_bytes; /* 0: 8 MiB */
    /* A checkpoint could not sync a log, so the process must end. May be NULL. */
    void (*fatal)(void *context, const char *what);
    void *context;
    uint64_t seed;      /* as in wal_options */
    bool has_no_thread; /* the caller runs shared_log_maintain */
};

/* Replays what a crash left, as shared_log_replay does, and starts empty. If the disk prevents
 * either, the shared log starts disabled, and wal_open replays each dependent log. gives *out.
 * ERR_TOO_LARGE: the path is too long. ERR_BUSY: the thread cannot be started. */
int shared_log_open(const struct shared_log_options *options, struct shared_log **out, char *why,
                    size_t why_size) MUST_USE;
/* takes; NULL is fine. Every log that was ever added must be closed. */
void shared_log_close(struct shared_log *log);

/* Makes every dependent log self-contained, and removes the markers and `dir`, which may be
 * missing. It takes no lock: the caller must know that no process has the shared log open.
 *
 * A corrupt shared log is not an error. It is renamed to `dir`.corrupt, and wal_open decides about
 * the logs that depended on it. After an error, the call may be repeated. */
int shared_log_replay(const struct vfs *vfs, const char *dir, char *why, size_t why_size) MUST_USE;

/* False while it is disabled or waits for a checkpoint. Any thread. */
bool shared_log_is_available(const struct shared_log *log);

/* Offers the writes of `wal` that are not durable to the next commit. Returns false if there are
 * none, or if the log must sync them itself. At most once for each log and commit. */
bool shared_log_add(struct shared_log *log, struct wal *wal);
void shared_log_commit(struct shared_log *log);
/* As wal_mark, for the last commit. */
void shared_log_mark(struct shared_log *log);

/* Runs a checkpoint if one is due, and prepares spare segments. Slow. Any thread. */
void shared_log_maintain(struct shared_log *log);

#endif
