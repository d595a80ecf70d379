/* Finds the periods of a journal in which TTLs did not run, so that a restore expires no key that
 * the cluster still had.
 *
 * A TTL runs by its group's log time. A *pause* is time that passed on the follower's clock but
 * not in log time: the group was down, or that clock was set forward. Two clock samples give its
 * length. Where the journal does not show when a pause occurred, or whether a shard was affected,
 * the result is the longest TTL that fits. Keys that did expire have a change in the journal.
 *
 * Pure; one thread. Memory grows with the terms and pauses. */
#ifndef BACKUP_RESTORE_TTL_PAUSES_H
#define BACKUP_RESTORE_TTL_PAUSES_H

#include "backup/files/journal_file.h"
#include "base/containers/array.h"

struct ttl_pauses { /* a zeroed one has no pauses */
    ARRAY(struct ttl_pause) pauses;
    size_t assigned_count; /* pauses whose shards are known; the next point assigns the others */
    ARRAY(struct sampled_group) groups;
    ARRAY(struct term_changes) terms;
    struct journal_head point; /* the time and the owners at the last point */
    uint64_t map_version;      /* at that point; 0: unknown */
};

/* A period in Unix milliseconds, by the follower's clock. */
struct ttl_period {
    uint64_t from_ms, to_ms;
};

/* `head` is where the walk through the journal begins. */
void ttl_pauses_init(struct ttl_pauses *pauses, const struct journal_head *head);
void ttl_pauses_deinit(struct ttl_pauses *pauses); /* leaves it zeroed */

/* Call it with the journal's items in order. `now` is the position after the item. */
void ttl_pauses_take(struct ttl_pauses *pauses, const struct journal_head *now,
                     const struct journal_item *item);
/* Call it after the last item, which should be a point. */
void ttl_pauses_finish(struct ttl_pauses *pauses);

/* How far the key's TTL ran down during the period. */
uint64_t ttl_pauses_elapsed_ms(const struct ttl_pauses *pauses, struct bytes key,
                               struct ttl_period period);
/* By how much that may fall short, for any shard and any period that begins within `period` and ends
 * with it. A restored TTL is too long by at most this. */
uint64_t ttl_pauses_excess_ms(const struct ttl_pauses *pauses, struct ttl_period period);

#endif
