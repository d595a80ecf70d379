/* What the files of the shared log have in common, and what a log calls in them. */
#ifndef RAFT_WAL_SHARED_INTERNAL_H
#define RAFT_WAL_SHARED_INTERNAL_H

#include "raft/wal/shared_log.h"
#include "raft/wal/wal_internal.h"

#define SHARED_MARKER_NAME   "shared"  /* in the directory of a dependent log */
#define SHARED_MEMBER_SUFFIX ".member" /* in that of the shared log, after the token */
#define SHARED_BOOT_ID_PATH  "/proc/sys/kernel/random/boot_id"

/* ---- shared_log.c ---- */

/* A sync of the active segment has failed while the log owed one. Owner thread. */
void shared_log__sync_failed(struct wal *wal);
/* For wal_close: makes the log self-contained, or else keeps its records for a replay. */
void shared_log__leave(struct wal *wal);

/* ---- shared_replay.c ---- */

/* For wal_open: makes the log in `dir` self-contained if it has a marker.
 *
 * Until the machine restarts, the page cache has all of a log's writes, so a shared log that is
 * missing or corrupt is no error. *has_marker is then true: the caller must sync the log, and then
 * remove the marker. */
int shared_log__replay_one(const struct vfs *vfs, const char *dir, bool *has_marker, char *why,
                           size_t why_size) MUST_USE;
/* Durably. A marker or directory that is missing is fine. */
int shared_log__remove_marker(const struct vfs *vfs, const char *dir) MUST_USE;

/* ---- shared_link.c ---- */

/* The contents of a marker or a member file. Each names the directory of the other. */
struct shared_link {
    uint64_t token;       /* random; identifies one period of one log's dependence */
    bool is_of_this_boot; /* the machine has not restarted since the file was written */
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
