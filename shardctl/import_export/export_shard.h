/* Prints the shards for `export`, each in key order and no row twice. Thread: main.
 *
 * Range bounds may differ from one snapshot to the next. All ordered keys therefore count as one shard
 * here, the *ordered part*, which follows the hash shards. Without a snapshot, a scan prints it.
 *
 * A pass reads one view of a shard (backup/write/moment.h) and prints its rows. It then compares
 * them with the checksum on which two replicas agree. If that fails, another pass follows. A file
 * first discards what it has of the shard. A pipe cannot: it gets the rows after its last one, and
 * the earlier rows are compared with those that it got.
 *
 * The view is part of exporter->pin while that is held. Otherwise each pass requests its own:
 *
 *                              view of the snapshot           view of its own
 *   the view is lost           EXPORT_SNAPSHOT_LOST           another pass
 *   printed rows have changed  fails before the next row      the shard is unconfirmed
 *   no view is available       fails                          a scan prints the rest, unconfirmed
 *   --confirm=never            a pass without the checksum    a scan */
#ifndef CLIENT_CTL_EXPORT_SHARD_H
#define CLIENT_CTL_EXPORT_SHARD_H

#include "backup/write/pin.h"
#include "backup/write/turns.h"
#include "shardctl/ctl.h"
#include "shardctl/progress.h"

enum export_confirm {
    EXPORT_CONFIRM_NEVER,
    EXPORT_CONFIRM_AUTO,   /* where it can be */
    EXPORT_CONFIRM_ALWAYS, /* or it fails */
};

/* In place of an exit code. Nothing has been reported; exporter->retry_why has the reason. */
enum { EXPORT_SNAPSHOT_LOST = -1 };

/* What the output has of one shard. */
struct shard_output {
    struct backup_sums sums; /* without TTLs, which differ from view to view */
    uint64_t old_version;    /* a row up to this version existed before the first was printed */
    bool expires;            /* a row has a TTL, so it can vanish without a new shard version */
    /* With a cluster snapshot: */
    bool complete;          /* printed to its end, and confirmed if that is wanted */
    uint64_t version;       /* of the shard, once complete */
    uint64_t first_version; /* of the shard in the snapshot from which the output began */
};

struct exporter {
    struct ctl *ctl;
    struct skv_client *client;
    struct config *config;
    FILE *out;
    bool can_take_back; /* `out` is a file that nobody else sees yet */
    struct bytes prefix;
    bool internal; /* include the keys of MapReduce and of the gateways */
    bool keys_only;
    bool per_shard; /* no cluster snapshot is wanted */
    bool omits_gateway_rows; /* at least one was found */
    enum export_confirm confirm;
    struct pin pin;
    /* In every snapshot so far, the shards that were not complete had their `first_version`. The
     * output then continues the first snapshot, whatever has changed in the complete shards. */
    bool continues_first;
    struct turns turns;
    bool *without_moment; /* [shard]: its group has held none for an earlier shard */
    struct shard_output *shards;
    struct buf last_key;                      /* of the row printed last */
    char retry_why[RPC_ERROR_TEXT_BYTES_MAX]; /* of the last pass that was lost or unconfirmed */
    uint64_t rows;
    struct progress progress;
    uint32_t unconfirmed_count;                     /* shards */
    char unconfirmed_why[RPC_ERROR_TEXT_BYTES_MAX]; /* of the first of them */
};

/* The hash shards and the ordered part. */
static inline uint32_t export_part_count(const struct exporter *exporter)
{
    return exporter->config->map->hash_count + 1;
}

/* A number that is equal in two snapshots only if the shard is unchanged. Needs exporter->pin. */
uint64_t export_pinned_version(const struct exporter *exporter, uint32_t shard);

/* The prefix of the keys that a pass reads. Replicas compute checksums of whole shards, so a
 * confirmed export reads all keys. */
struct bytes export_prefix_to_read(const struct exporter *exporter);

/* Prints what the output lacks of each shard. Returns an exit code, and has reported a failure; or
 * returns EXPORT_SNAPSHOT_LOST, and has emptied a file. It may then be called with a new snapshot. */
int export_shards(struct exporter *exporter);

#endif
