/* Relates the log time of each group's leader to this machine's clock, so that a restore can date
 * the journal's changes without trusting the servers' wall clocks (docs/internals/backups.md). */
#ifndef BACKUP_WRITE_CLOCK_SAMPLER_H
#define BACKUP_WRITE_CLOCK_SAMPLER_H

#include "backup/files/journal_file.h"
#include "base/containers/array.h"

struct clock_samples {
    ARRAY(struct clock_sample) list; /* at most one for each group */
    bool unsupported;                /* a group's cluster version is below 0.4 */
};

/* Replaces *out, which is zeroed or was filled before. Omits a group that does not answer within a
 * second. While a group's sample is much less precise than its previous one in *out, keeps calling
 * that group, but starts no call after a second. Blocks. */
void clock_samples_take(struct skv_client *client, const struct clock *clock, uint32_t shard_count,
                        struct clock_samples *out);
/* The sample of that group and term, or NULL. */
const struct clock_sample *clock_samples_find(const struct clock_samples *samples, uint64_t group,
                                              uint64_t term);
/* Replaces *out likewise. */
void clock_samples_copy(const struct clock_samples *samples, struct clock_samples *out);
/* Adds the sample, or replaces that of its group. */
void clock_samples_set(struct clock_samples *samples, const struct clock_sample *sample);

#endif
