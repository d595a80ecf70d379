/* Converts the times from which TTLs count to the follower's clock, by the clock samples of the journal. Otherwise a slow
 * clock on a leader, or on the machine that took the backup, would make restored keys expire early. Pure; one thread. */
#ifndef BACKUP_RESTORE_CLOCK_SKEW_H
#define BACKUP_RESTORE_CLOCK_SKEW_H

#include "backup/files/journal_file.h"
#include "backup/files/manifest.h"

/* Clocks that differ by no more than this count as equal. */
enum { CLOCK_SKEW_IGNORED_MS = 10 };

/* How far the leader's wall clock was ahead of the follower's, at most; negative: behind. 0: they count as equal. */
int64_t clock_skew_of_leader_ms(const struct clock_sample *sample);

struct clock_skew {              /* {0}: no sample yet */
    struct clock_samples newest; /* of each group */
    int64_t backup_behind_ms;    /* how far the backup's clock was behind the follower's */
    uint64_t backup_distance_us; /* between the two samples that were compared for that; 0: none */
};

/* Call it with the journal's samples in order. */
void clock_skew_take(struct clock_skew *skew, const struct manifest *backup,
                     const struct clock_sample *sample);
/* The time of a change that follows those samples. If the follower had to use a leader's wall clock, this allows for the
 * slowest one. */
uint64_t clock_skew_time_ms(const struct clock_skew *skew, const struct journal_item *change);
void clock_skew_deinit(struct clock_skew *skew); /* leaves {0} */

#endif
