/* The rows of one shard for `export` without a cluster snapshot (export_snapshot.h), in the order of their keys, none
 * twice. Thread: main.
 *
 * They are printed as they are read from a moment (backup/moment.h), and then compared with what two replicas count
 * there. When the moment gets lost or the rows were others, the shard is read again from a new one. A file takes back
 * what it has of the shard. A pipe cannot: it gets the rows behind its last one, and those up to it are compared with
 * what it got. Where no moment is to be had, a scan gives the rest, and the shard counts as unconfirmed. */
#ifndef CLIENT_CTL_EXPORT_SHARD_H
#define CLIENT_CTL_EXPORT_SHARD_H

#include "backup/write/turns.h"
#include "shardctl/ctl.h"
#include "shardctl/progress.h"

enum export_confirm {
    EXPORT_CONFIRM_NEVER,
    EXPORT_CONFIRM_AUTO,   /* where it can be */
    EXPORT_CONFIRM_ALWAYS, /* or it fails */
};

struct exporter {
    struct ctl *ctl;
    struct skv_client *client;
    struct config *config;
    FILE *out;
    bool can_take_back; /* `out` is a file that nobody else sees yet */
    struct bytes prefix;
    bool internal; /* include MapReduce's keys */
    bool keys_only;
    bool per_shard;                             /* no cluster snapshot is wanted */
    bool consistent;                            /* fail if there is none */
    char no_snapshot_why[SKV_ERROR_TEXT_BYTES]; /* not empty: the cluster could not provide one */
    enum export_confirm confirm;
    struct turns turns;
    bool *without_moment; /* [shard]: its group has held none for an earlier shard */
    uint64_t rows;
    struct progress progress;
    uint32_t unconfirmed_count;                     /* shards */
    char unconfirmed_why[RPC_ERROR_TEXT_BYTES_MAX]; /* of the first of them */
};

/* Whether the row belongs in the output. */
bool export_includes(const struct exporter *exporter, struct bytes key);

/* Shards come in ascending order. An exit code; what failed is said already. */
int export_shard(struct exporter *exporter, uint32_t shard);

#endif
