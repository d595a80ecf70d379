/* Who this replica is, on its disk: the file `identity` in its directory. Written atomically, once
 * when the directory is first used and again whenever it learns something of this.
 *
 *     8 bytes magic "SKVIDENT", u32 crc32c of all that follows, u32 version = 1 to 3
 *     u64 cluster_id, u64 group_id, u64 replica_id, u64 incarnation, u64 log_time_ms
 *     from version 2: u64 foundation
 *     u32 count, count x { u64 id, u64 incarnation }       by ascending id
 *
 * Without a foundation it is written as version 1, which the first release reads. Version 3 has
 * the fields of 2. It keeps releases before 0.4.0 off a recovered log, whose commands they would skip.
 *
 * The incarnation is a random number drawn when the directory is first used. A replica that comes
 * back without its disk has forgotten votes and entries it acknowledged; it draws another
 * incarnation, and its peers refuse it instead of counting it, until the group has taken it back as
 * one that has nothing (replica_heal.c). Which incarnation a member has stands in the membership; the
 * peers here are those of whom it does not say so yet.
 *
 * The struct is plain data; load and store block on the disk. One writer at a time. */
#ifndef RAFT_NODE_IDENTITY_H
#define RAFT_NODE_IDENTITY_H

#include "base/error.h"
#include "base/vfs/vfs.h"
#include "raft/core/types.h"

enum { IDENTITY_PEERS_MAX = 2 * RAFT_MEMBERS_MAX };

struct identity_peer {
    uint64_t id;
    uint64_t incarnation;
};

struct identity {
    uint64_t cluster_id;
    uint64_t group_id;
    uint64_t replica_id;
    uint64_t incarnation; /* nonzero */
    uint64_t log_time_ms; /* for a log without commands: at least that of every one that is gone */
    uint64_t foundation;  /* of the group it belongs to; 0: none yet, or one that has none yet */
    bool is_recovered;    /* version 3; only with a foundation */
    uint32_t peer_count;
    struct identity_peer peers[IDENTITY_PEERS_MAX]; /* by ascending id */
};

/* ERR_NOT_FOUND: the directory has none. ERR_CORRUPT, ERR_IO, ERR_UNSUPPORTED: `why` says what to
 * do. */
int identity_load(const struct vfs *vfs, const char *dir, struct identity *out, char *why,
                  size_t why_size) MUST_USE;
int identity_store(const struct vfs *vfs, const char *dir,
                   const struct identity *identity) MUST_USE;
/* ERR_WRONG_CLUSTER or ERR_WRONG_REPLICA when `identity` is not this cluster's, group's and
 * replica's. */
int identity_check(const struct identity *identity, uint64_t cluster_id, uint64_t group_id,
                   uint64_t replica_id, char *why, size_t why_size) MUST_USE;

/* 0: not known. */
uint64_t identity_peer_incarnation(const struct identity *identity, uint64_t id);
/* False when the table is full. */
bool identity_peer_learn(struct identity *identity, uint64_t id, uint64_t incarnation);
/* Forgets every peer that is not a member, or of whom the membership says all there is; true when
 * there was one. */
bool identity_peers_keep(struct identity *identity, const struct raft_membership *membership);

#endif
