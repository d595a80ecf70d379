/* Chooses where to cut the journal for a requested time, so that the restored state has every write that a restored
 * write may depend on. time_cut.c has the proof.
 *
 * The *window* is the changes between the *opening point*, the last one before the requested time, and the *closing
 * point*, the first other one. The backup is the opening point until the journal has a later one. If both points are
 * exact, clock samples bound the time at which each log entry of the window was proposed. The cut is then the smallest
 * set of entries such that
 *
 *   1. it has every entry that may have been proposed by the requested time,
 *   2. with an entry, it has the earlier ones of its group, and every entry of another group that may be earlier,
 *   3. it has a change of every transaction that may have committed by any of these times, and
 *   4. if such changes cannot be one transaction's, because a client reused an ID, it has all with that ID.
 *
 * Without bounds for some entry, the cut is the closing point. txn_cut.h completes the transactions that the cut has
 * begun. Pure; one thread. Memory grows with the window's changes. */
#ifndef BACKUP_RESTORE_TIME_CUT_H
#define BACKUP_RESTORE_TIME_CUT_H

#include "backup/files/journal_file.h"
#include "backup/files/manifest.h"
#include "base/containers/array.h"

struct cut_point {
    uint64_t time_ms;
    bool exact;         /* as journal_item.exact */
    uint64_t *versions; /* [shard_count] */
};

struct time_cut {
    uint64_t at_ms;
    const uint64_t *
        goal; /* NULL, or the SHARD_COUNT_MAX versions of the closing point, whose time is `at_ms` */
    uint32_t shard_count; /* grows with the journal */
    struct cut_point opening;

    /* Set when time_cut_take returns true: */
    struct cut_point closing;
    bool empty; /* the window has no change */
    bool exact; /* false: the window is from before version 0.4 */
    /* time_cut_includes applies. Without `exact`, that is so only if transactions with and without a user were seen.
     * One transaction may then have two numbers, so only the closing point keeps it whole. */
    bool selects;
    /* If `exact`: the cut has no write that was sent after this millisecond. Never before `at_ms`. */
    uint64_t latest_ms;
    /* How far a leader's wall clock was from the follower's, as clock_skew_of_leader_ms has it. */
    uint64_t leader_ahead_ms, leader_behind_ms;

    /* Private: */
    bool to_closing;
    bool saw_user, saw_no_user; /* in the numbers of cross-shard transactions */
    ARRAY(struct clock_sample) samples;
    ARRAY(struct cut_entry) entries;
    ARRAY(uint64_t) keys; /* a hash for each change of the entries, in the journal's order */
    ARRAY(struct cut_group) groups;
};

/* The caller may then set cut->goal. It selects one point even if the clock was set back. */
void time_cut_init(struct time_cut *cut, const struct manifest *backup, uint64_t at_ms);
void time_cut_deinit(struct time_cut *cut);

/* Call it with the journal's items in order, beginning no later than the window's first change. `now` is the position
 * after the item. Returns true at the closing point; call it no more then. */
bool time_cut_take(struct time_cut *cut, const struct journal_head *now,
                   const struct journal_item *item);
/* Whether a point with this time and these versions is the closing point, unless an earlier one was. */
bool time_cut_closes_at(const struct time_cut *cut, uint64_t time_ms, const uint64_t *versions,
                        uint32_t shard_count);
/* Whether a walk that begins at `head` has the whole window. Final once time_cut_take has returned true. */
bool time_cut_opens_after(const struct time_cut *cut, const struct journal_head *head);
/* Needs cut->selects. */
bool time_cut_includes(const struct time_cut *cut, const struct journal_item *change);

#endif
