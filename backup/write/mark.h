/* A mark tells `shardctl backup --follow` how far the journal must get to contain every write that was acknowledged
 * before a given time. Taking one blocks, so the follower does it on a thread of its own. */
#ifndef CLIENT_CTL_BACKUP_MARK_H
#define CLIENT_CTL_BACKUP_MARK_H

#include "backup/write/clock_sampler.h"
#include "proto/ranges/shard_map.h"

enum mark_kind {
    MARK_NONE,  /* there was no snapshot: the mark has only clock samples */
    MARK_POINT, /* an exact consistent point */
};

struct mark {
    enum mark_kind kind;
    bool idle;                   /* nothing has changed since the previous point */
    uint64_t time_ms;            /* Unix time by this machine's clock */
    ARRAY(uint64_t) versions;    /* the newest change of each shard */
    const struct shard_map *map; /* of the last point; NULL: no ordered prefix */
    struct clock_samples clocks; /* taken after `versions` */
};

struct mark_source {
    struct skv_client *client;
    const struct clock *clock;
    /* Each condition is reported once, when it begins. */
    bool reported_failure, reported_skew;
};

/* Replaces the previous mark in *mark, which is zeroed at first. Takes a linearizable cluster snapshot
 * unless the cluster is idle. Reports problems on standard error. */
void mark_take(struct mark_source *source, struct mark *mark);

#endif
