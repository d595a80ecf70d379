/* See clock_skew.h. */
#include "backup/restore/clock_skew.h"

#include <stdlib.h>

enum { US_PER_MS = 1000 };

/* The difference is between `least_us` and `most_us`. Returns the bound that is further from zero, rounded outward. */
static int64_t significant_ms(int64_t least_us, int64_t most_us)
{
    if (least_us / US_PER_MS > CLOCK_SKEW_IGNORED_MS) {
        return most_us / US_PER_MS + 1;
    }
    return most_us / US_PER_MS < -CLOCK_SKEW_IGNORED_MS ? least_us / US_PER_MS - 1 : 0;
}

int64_t clock_skew_of_leader_ms(const struct clock_sample *sample)
{
    return significant_ms((int64_t)(sample->leader_us - sample->latest_us),
                          (int64_t)(sample->leader_us - sample->earliest_us));
}

/* Two samples of one term relate both clocks to the same log time. */
static void compare_with_backup(struct clock_skew *skew, const struct clock_sample *backup,
                                const struct clock_sample *sample)
{
    uint64_t passed_us = sample->stamp.time_us - backup->stamp.time_us;
    uint64_t distance_us = (passed_us < -passed_us ? passed_us : -passed_us) + 1;
    if (sample->group == backup->group && sample->stamp.term == backup->stamp.term &&
        (skew->backup_distance_us == 0 || distance_us < skew->backup_distance_us)) {
        skew->backup_distance_us = distance_us;
        skew->backup_behind_ms =
            significant_ms((int64_t)(sample->earliest_us - passed_us - backup->latest_us),
                           (int64_t)(sample->latest_us - passed_us - backup->earliest_us));
    }
}

void clock_skew_take(struct clock_skew *skew, const struct manifest *backup,
                     const struct clock_sample *sample)
{
    compare_with_backup(skew, &backup->clock, sample);
    clock_samples_set(&skew->newest, sample);
}

uint64_t clock_skew_time_ms(const struct clock_skew *skew, const struct journal_item *change)
{
    int64_t slowest_ms = 0;
    for (size_t i = 0; i < skew->newest.list.count; i++) {
        const struct clock_sample *sample = &skew->newest.list.items[i];
        if (sample->group == change->group && sample->stamp.term == change->stamp.term) {
            return change->time_ms;
        }
        int64_t ahead_ms = clock_skew_of_leader_ms(sample);
        slowest_ms = ahead_ms < slowest_ms ? ahead_ms : slowest_ms;
    }
    return change->time_ms - (uint64_t)slowest_ms;
}

void clock_skew_deinit(struct clock_skew *skew)
{
    ARRAY_DEINIT(&skew->newest.list);
    *skew = (struct clock_skew){0};
}
