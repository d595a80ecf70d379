/* A cluster snapshot: one position in the log of each group, such that together they form a
 * consistent cut. snapshot_protocol.c has the protocol and its proof.
 *
 *   1. It contains every write that was acknowledged before cluster_snapshot_take was called.
 *   2. It contains each transaction whole or not at all.
 *   3. Of each shard it contains exactly the changes up to that shard's `version`.
 *   4. If it is `linearizable`, it contains exactly the writes that had taken effect at
 *      `instant_us`. A key that expires while the groups validate may already be missing.
 *
 * A pinned snapshot can be read: every replica of each group keeps a view of its store, which
 * Kv.Scan and Kv.Hold address by `index`. The view stays with that group when the shard migrates
 * and when the leader changes. A replica loses it by a restart, and after ten minutes without a
 * read or a renewal; it then answers ERR_NOT_FOUND. The caller must then discard what it has read
 * and take a new snapshot, or fail: shards of two snapshots do not fit together.
 *
 * Functions block unless they say otherwise. Call those on an application thread, never on a thread
 * of the library. */
#ifndef CLIENT_CLUSTER_SNAPSHOT_H
#define CLIENT_CLUSTER_SNAPSHOT_H

#include "base/containers/array.h"
#include "client/embedded.h"
#include "proto/access.h"
#include "proto/ranges/shard_map.h"

#include <semaphore.h>

struct snapshot_shard {
    uint64_t group;   /* that served it; 0: the shard is not part of the snapshot */
    uint64_t index;   /* of the pinned view in that group's log; 0: not pinned */
    uint64_t version; /* the shard's newest change number in the snapshot */
};

struct snapshot_group {
    uint64_t id;
    uint64_t index;  /* as snapshot_shard.index */
    char *addresses; /* of its replicas when the snapshot was taken, separated by commas */
};

struct cluster_snapshot {
    uint64_t id;              /* names its pins; keep it to renew or unpin */
    struct roles_range range; /* that of the options */
    const struct shard_map
        *map;             /* one reference; it has the bounds of the shards in the snapshot */
    uint32_t shard_count; /* of `map` */
    struct snapshot_shard *shards;       /* [shard_count] */
    ARRAY(struct snapshot_group) groups; /* those that `shards` names */
    /* False if the options did not ask for it, or have a `range`. */
    bool linearizable;
    /* Unix time by the caller's clock. The snapshot contains all that was acknowledged before
     * `instant_us`. It contains nothing that was sent after `ended_ms`, or after `instant_us` if it
     * is linearizable. */
    uint64_t instant_us;
    uint64_t began_ms; /* `instant_us`, rounded down */
    uint64_t ended_ms;
};

struct cluster_snapshot_options {
    /* By hash shard; NULL: all. None is taken if an ordered prefix covers `range`. The snapshot has the
     * range shards that overlap `range`, and without a range also the spares. */
    const bool *wanted;
    /* The keys that the caller will read; it needs permission for these only. {0}: all keys. The
     * bytes must outlive the snapshot. */
    struct roles_range range;
    /* With `pin`, in place of `wanted`: a snapshot that is valid for these keys only, and
     * linearizable for them. key_view.h reads it. */
    const struct skv_key *keys;
    uint32_t key_count;
    bool all_shards;     /* for a caller that also reads keys outside `range` */
    bool pin;            /* false: only the versions are wanted */
    bool linearizable;   /* delays all writes by about one commit; ignored with a `range` */
    uint64_t timeout_ns; /* retries through failovers and migrations for this long */
};

/* gives *out, to be freed by cluster_snapshot_free. On an error *out is empty and `why` explains.
 * ERR_UNSUPPORTED: a group's upgrade is not finalized. ERR_DENIED. ERR_TIMEOUT, ERR_UNAVAILABLE: a
 * group that is needed did not answer, or a committed transaction did not complete in time. */
int cluster_snapshot_take(struct skv_client *client, const struct cluster_snapshot_options *options,
                          struct cluster_snapshot *out, char *why, size_t why_size) MUST_USE;

/* Keeps a pinned snapshot for another ten minutes on all replicas. Call it about once a minute.
 * Best effort: a view that is lost shows when it is read. */
void cluster_snapshot_renew(struct skv_client *client, const struct cluster_snapshot *snapshot);

/* Releases the views on all replicas, within about a second. Best effort: they expire otherwise. */
void cluster_snapshot_unpin(struct skv_client *client, const struct cluster_snapshot *snapshot);

/* Renews the snapshot once a minute until `stop` is posted, and then unpins it. */
void cluster_snapshot_keep(struct skv_client *client, const struct cluster_snapshot *snapshot,
                           sem_t *stop);

/* Frees the memory only, and leaves *snapshot empty. An empty one ({0}) is fine. */
void cluster_snapshot_free(struct cluster_snapshot *snapshot);

/* The group that holds the view of `shard`, wherever the shard is served now; gives a use of it,
 * for client_group_release. Does not block. Needs only `shards` and `groups`, so it also works
 * with a snapshot that another process took and passed on. */
int cluster_snapshot_group_use(struct skv_client *client, const struct cluster_snapshot *snapshot,
                               uint32_t shard, struct asked_group **out) MUST_USE;

/* A group that has left the cluster may be shut down at any time. Its views count as lost once it
 * has not answered a read for this long. A group that is still a member is waited for. */
#define CLUSTER_SNAPSHOT_SILENCE_NS (3 * NS_PER_S)

/* Whether `error` means that no server of a group has served a call. */
bool cluster_snapshot_is_silence(int error);

/* Does not block. */
bool cluster_snapshot_group_has_left(struct skv_client *client, const struct asked_group *group);

/* Records the result of a read of a pinned view, which was sent at `sent_ns` with a timeout of at
 * least CLUSTER_SNAPSHOT_SILENCE_NS. Returns whether the view is lost because the group has left
 * and has answered no read since then. Does not block; any thread. */
bool cluster_snapshot_note_read(struct skv_client *client, struct asked_group *group,
                                uint64_t sent_ns, int error);

#endif
