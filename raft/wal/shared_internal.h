/* What the files of the shared log have in common, and what a log calls in them. */
#ifndef RAFT_WAL_SHARED_INTERNAL_H
#define RAFT_WAL_SHARED_INTERNAL_H

#include "raft/wal/shared_log.h"
#include "raft/wal/wal_internal.h"

#define SHARED_MARKER_NAME   "shared"  /* in the directory of a dependent log */
#define SHARED_MEMBER_SUFFIX ".member" /* in that of the shared log, after the token */

enum { SHARED_DEFERRED_BYTES_MAX = 64 * 1024 };

/* ---- shared_file.c ---- */

/* A second descriptor of a log's active segment, for deferred writes and checkpoints. The kernel
 * reports a write-back error once to each descriptor, so neither the log nor a checkpoint can hide
 * one from the other. */
struct shared_file {
    const struct vfs *vfs;
    struct vfs_file *file;
    /* Under the shared log's lock. */
    uint32_t ref_count;
    bool is_dirty; /* it has records that no checkpoint has begun to cover */

    pthread_mutex_t lock; /* guards the rest; held during a write */
    struct buf deferred;
    uint64_t deferred_at;
};

/* Usually defers the write, which must overlap the end of the last one. Owner thread. */
int shared_file_write(struct shared_file *file, uint64_t offset, struct bytes bytes) MUST_USE;
/* After an error, the bytes stay deferred. Any thread, as is the next. */
int shared_file_flush(struct shared_file *file) MUST_USE;
/* Flushes the log's file, if it has one. */
int shared_log__flush(struct wal *wal) MUST_USE;

/* ---- shared_log.c ---- */

/* A sync of the active segment has failed while the log owed one. Owner thread. */
void shared_log__sync_failed(struct wal *wal);
/* For wal_close: makes the log self-contained, or else keeps its records for a replay. */
void shared_log__leave(struct wal *wal);

/* ---- shared_replay.c ---- */

/* For wal_open: makes the log in `dir` self-contained if it has a marker. */
int shared_log__replay_one(const struct vfs *vfs, const char *dir, char *why,
                           size_t why_size) MUST_USE;
/* Durably. A marker or directory that is missing is fine. */
int shared_log__remove_marker(const struct vfs *vfs, const char *dir) MUST_USE;

/* ---- shared_link.c ---- */

/* The contents of a marker or a member file. Each names the directory of the other. */
struct shared_link {
    uint64_t token; /* random; identifies one period of one log's dependence */
    char dir[VFS_PATH_BYTES_MAX];
};

/* Removes empty and "." components, and each ".." with the component before it. */
int shared_link_normalize(const char *path, char out[VFS_PATH_BYTES_MAX]) MUST_USE;
/* Atomic and durable. Stores `target` relative to `dir`. ERR_INVALID: there is no such path. */
int shared_link_write(const struct vfs *vfs, const char *dir, const char *name, uint64_t token,
                      const char *target) MUST_USE;
/* ERR_NOT_FOUND, ERR_CORRUPT, or an error of the disk. */
int shared_link_read(const struct vfs *vfs, const char *dir, const char *name,
                     struct shared_link *out) MUST_USE;

#endif
