/* Rows of a restore go to their shards in pieces of some megabytes, by Kv.Fill: the leader makes one table of each, and no
 * replica handles single rows. What a shard does not take so, for whatever reason, is handed back to be put one by one,
 * as are rows that expire; so nothing can fail here, and errors are those of the single rows.
 *
 * A shard has one piece under way while its next is gathered. One thread; any call may wait for the cluster. */
#ifndef CLIENT_CTL_BACKUP_FILLER_H
#define CLIENT_CTL_BACKUP_FILLER_H

#include "backup/files/shard_file.h"
#include "client/shardkv.h"
#include "proto/config.h"

struct filler_options { /* all borrowed */
    struct skv_client *client;
    const struct config *config;
    struct bytes prefix; /* of all keys */
    size_t piece_bytes;  /* SPREAD_PIECE_BYTES_MIN .. FILL_BYTES_MAX */
    uint64_t timeout_ns; /* for a piece */
    bool overwrite;      /* rows that are there already are handed back, too */
    bool
        was_empty; /* so rows that are there came by an attempt whose answer was lost, and count as put */
    void (*put)(void *context, const struct shard_row *row);
    void (*wait)(void *context); /* until those that were put have ended */
    void *context;
};

struct filler_counts { /* of the rows that were not handed back */
    uint64_t put;
    uint64_t there; /* the cluster had them */
};

struct filler;

struct filler *filler_create(const struct filler_options *options); /* gives */
/* The rows of one shard of the cluster come by ascending keys. */
void filler_add(struct filler *filler, const struct shard_row *row);
void filler_end_shard(struct filler *filler, uint32_t shard); /* no more of its rows come */
/* Waits for what is under way. Rows of shards that were not ended are dropped. */
void filler_settle(struct filler *filler);
/* After that; asks the shards. True: the leaders have read back all rows that were not handed back, and none of their
 * shards has changed in any other way since its first piece. */
bool filler_is_confirmed(struct filler *filler);
struct filler_counts filler_counts(const struct filler *filler);
void filler_destroy(struct filler *filler); /* settled; NULL is fine */

#endif
