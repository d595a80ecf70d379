/* The file `lost-entries`. It exists from when a replica learns that it has lost entries until it
 * has caught up, so that a restart does not give it back its vote (replica_loss.c).
 *
 *     u64 incarnation, u64 foundation, u64 index, u64 term, u32 crc32c of these
 *
 * Earlier versions ignore the file. All functions block on the disk. */
#ifndef RAFT_REPLICA_STORAGE_LOSS_MARKER_H
#define RAFT_REPLICA_STORAGE_LOSS_MARKER_H

#include "raft/replica/storage/identity.h"

/* Atomic and durable. `lost` is the newest entry that is known to be lost. */
int loss_marker_store(const struct vfs *vfs, const char *dir, const struct identity *identity,
                      struct raft_position lost) MUST_USE;
/* ERR_NOT_FOUND: there is none, or it is from before the data was set aside or recovered. A corrupt
 * file still counts as a marker, with a position of zero. */
int loss_marker_load(const struct vfs *vfs, const char *dir, const struct identity *identity,
                     struct raft_position *lost) MUST_USE;
/* Durable. */
int loss_marker_remove(const struct vfs *vfs, const char *dir) MUST_USE;

#endif
