/* For a job without a cluster snapshot (job_snapshot.h), as when its servers or its submitter run version 0.2.
 *
 * The moment as of which it reads rows: one for each group of replicas, for all shards that it serves, taken when
 * the job is submitted. Replicas hold on to few moments at a time, so the tasks of a job share theirs:
 *
 *   {mapreduce}moment/ID/GROUP   {"moment": index in that group's log}
 *
 * A group that has forgotten it, as when all its servers were restarted, or nobody read for ten minutes, is asked for a
 * new one by the next task that reads there. The same happens when a shard has moved before a task has come to it. */
#ifndef MAPREDUCE_MOMENTS_H
#define MAPREDUCE_MOMENTS_H

#include "backup/write/moment.h"

/* What is read of the cluster. */
struct moments_wanted {
    const char *job;
    uint32_t shard, shard_count;
    struct moment_range range;
};
/* Opens the shard as of the job's moment, and reads the first piece of its rows: they are in out->rows. In any case
 * moment_close it. Errors as in moment.h. */
int moments_open(struct moment *out, struct skv_client *client,
                 const struct moments_wanted *wanted) MUST_USE;

#endif
