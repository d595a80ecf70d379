/* Which shards of a backup are restored at the same time: one for each group of the cluster. So all groups work, and
 * each gets its rows in the order of their keys, which its store takes without merging them. One thread. */
#ifndef CLIENT_CTL_BACKUP_SPREAD_H
#define CLIENT_CTL_BACKUP_SPREAD_H

#include <stdbool.h>
#include <stdint.h>

enum { SPREAD_MAX = 8 }; /* at a time; one thread reads them, and has no rows for more */

struct spread {
    const uint64_t *owners;
    uint32_t count;
    bool *taken;
    uint32_t first;            /* all before it are taken */
    uint64_t busy[SPREAD_MAX]; /* owners of those that are not done */
    uint32_t busy_count;
};

/* `owners`: the group of each of `count` shards; borrowed. NULL when the cluster has other shards than the backup: then
 * each has rows for all groups, and they come one after the other. */
void spread_init(struct spread *spread, const uint64_t *owners, uint32_t count);
void spread_deinit(struct spread *spread);
/* Each shard once. False: none is left, or none before another is done. */
bool spread_take(struct spread *spread, uint32_t *shard);
void spread_done(struct spread *spread, uint32_t shard); /* of one that was taken */

#endif
