/* In which order a restore reads a backup, so that all groups work, and each shard of the cluster gets its rows in the
 * order of their keys.
 *
 * A key's shard is its hash modulo their number. So where a number divides both the backup's and the cluster's, keys stay
 * in their class, the hash modulo that number. A class is read as one, its shards of the backup merged:
 *
 *     backup of 6 shards    0 2 4    1 3 5
 *     cluster of 4          0 2      1 3         two classes; with equal numbers each shard is one
 *
 * That is for hash shards. The ranges follow with a plan of their own, in which each is a class.
 *
 * Pure, but for memory. One thread. */
#ifndef CLIENT_CTL_BACKUP_SPREAD_H
#define CLIENT_CTL_BACKUP_SPREAD_H

#include "proto/fill_rows.h"

enum {
    SPREAD_MAX = 8, /* classes at a time; one thread reads them, and has no rows for more */
    /* Pieces under way to one group: a table is made, logged, taken in and read back at the same time. */
    SPREAD_PIECES_A_GROUP = FILL_CALLS_MAX,
    SPREAD_SHARD_BYTES_MIN = 1024 * 1024,     /* fewer are not worth a table */
    SPREAD_PIECE_BYTES_MIN = 4 * 1024 * 1024, /* each stays a file of the store, perhaps for good */
    SPREAD_SHARDS_OPEN_MAX = 128,             /* of the backup; each needs some megabytes */
    SPREAD_FILES_OPEN_MAX = 512,
    SPREAD_GATHERED_BYTES_MAX = 512 * 1024 * 1024, /* of all pieces that are not full yet */
};

struct spread_task {
    uint32_t backup_shards;
    uint32_t cluster_shards;
    uint32_t chain;          /* files of one shard of the backup, at most */
    uint64_t bytes;          /* to be put; 0: rows are only compared */
    uint64_t bytes_a_second; /* 0: no bound */
};

struct spread_plan {
    uint32_t classes;
    uint32_t at_once; /* 1 .. SPREAD_MAX */
    uint32_t a_group; /* of those, for one group */
    bool
        by_owner; /* class N has rows for the cluster's shard N; else each has some for all groups */
    size_t
        piece_bytes; /* that go to a shard as one table (fill_writer.h); 0: rows go one by one, and nothing is merged */
};
struct spread_plan spread_plan(const struct spread_task *task);

struct spread {
    struct spread_plan plan;
    const uint64_t *owners;
    bool *taken;
    uint32_t first;            /* all before it are taken */
    uint32_t busy[SPREAD_MAX]; /* those that are not done */
    uint32_t busy_count;
};

/* `owners`: the group of each shard of the cluster; borrowed. */
void spread_init(struct spread *spread, const struct spread_plan *plan, const uint64_t *owners);
void spread_deinit(struct spread *spread);
/* Each class once. False: none is left, or none before another is done. */
bool spread_take(struct spread *spread, uint32_t *class);
void spread_done(struct spread *spread, uint32_t class); /* of one that was taken */

#endif
