/* Relates the log time of each group's leader to this machine's clock, so that a restore can date
 * the journal's changes without trusting the servers' wall clocks (docs/internals/snapshots.md). */
#ifndef BACKUP_WRITE_CLOCK_SAMPLER_H
#define BACKUP_WRITE_CLOCK_SAMPLER_H

#include "backup/files/journal_file.h"
#include "base/clock.h"

/* Replaces *out, which is zeroed or was filled before. Omits a group that does not answer within a
 * second. While a group's sample is much less precise than its previous one in *out, keeps calling
 * that group, but starts no call after a second. Blocks. */
void clock_samples_take(struct skv_client *client, const struct clock *clock, uint32_t shard_count,
                        struct clock_samples *out);

#endif
