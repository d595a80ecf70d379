/* Files that keep what replica_loss.c must know after a restart. Each has one position:
 *
 *     u64 incarnation, u64 foundation, u64 index, u64 term, u32 crc32c of these
 *
 * Earlier versions ignore them. All functions block on the disk. */
#ifndef RAFT_REPLICA_STORAGE_LOSS_MARKER_H
#define RAFT_REPLICA_STORAGE_LOSS_MARKER_H

#include "raft/replica/storage/identity.h"

/* The newest entry that is known to be lost. The file exists until the replica has caught up, so that
 * a restart does not give it back its vote. */
#define LOSS_MARKER_LOST "lost-entries"
/* An entry of the last term in which the replica was the leader. */
#define LOSS_MARKER_LED "led-term"
/* The span of replica_only_voter.c: `index` is its last index, and `term` holds its first. */
#define LOSS_MARKER_SPAN "only-voter"

/* Atomic and durable. */
int loss_marker_store(const struct vfs *vfs, const char *dir, const char *name,
                      const struct identity *identity, struct raft_position position) MUST_USE;
/* ERR_NOT_FOUND: there is none, or it is from before the data was set aside or recovered. A corrupt
 * file still counts as a marker, with a position of zero. */
int loss_marker_load(const struct vfs *vfs, const char *dir, const char *name,
                     const struct identity *identity, struct raft_position *position) MUST_USE;
/* Durable. */
int loss_marker_remove(const struct vfs *vfs, const char *dir, const char *name) MUST_USE;

#endif
