/* A mark tells `shardctl backup --follow` how far the journal must get to contain every write that was acknowledged
 * before a given time. Taking one blocks, so the follower does it on a thread of its own. */
#ifndef CLIENT_CTL_BACKUP_MARK_H
#define CLIENT_CTL_BACKUP_MARK_H

#include "client/watch/watch_internal.h"

enum mark_kind {
    MARK_POSITIONS, /* where a new watch begins: needs no log entry, but may split a transaction */
    MARK_SNAPSHOT,  /* a cluster snapshot: splits no transaction */
    MARK_NO_SNAPSHOT, /* as MARK_POSITIONS, because the cluster refuses snapshots */
};

struct mark {
    enum mark_kind kind;
    uint64_t time_ms;   /* Unix time by this machine's clock */
    uint64_t *versions; /* [shard_count]: the newest change of each shard */
    bool prepared; /* a transaction was prepared: only a snapshot has it if it was acknowledged */
};

struct mark_source {
    struct skv_client *client;
    const struct clock *clock;
    uint32_t shard_count;
    /* Each condition is reported once, when it begins. */
    bool reported_failure, reported_refusal, reported_skew;
};

/* Fills *out, whose `versions` the caller has allocated. Returns false if the cluster did not answer in time. Reports
 * problems on standard error. */
bool mark_take(struct mark_source *source, bool wants_snapshot, struct mark *out) MUST_USE;

#endif
