/* Finds a *rival*: another live job that writes to the same output. Rows of two jobs below one prefix
 * would be neither's output.
 *
 * The submitter checks the jobs that it may read. With authorization, those are only its own, so the
 * worker that runs a job's first map task checks them all. Thread-safe; waits for the cluster. */
#ifndef MAPREDUCE_JOB_RIVALS_H
#define MAPREDUCE_JOB_RIVALS_H

#include "mapreduce/job.h"

/* For the submitter, after job_create. `rival` is "" if there is none. Returns a code of shardkv.h. */
int job_find_rival(struct skv_client *client, const json_t *job, char rival[JOB_ID_BYTES]);

/* For a worker. SKV_DENIED, with `why`: an older job is a rival, or has written the output already.
 * Any other code but SKV_OK: the answer is unknown. */
int job_check_output(struct skv_client *client, const json_t *job, char why[SKV_ERROR_TEXT_BYTES]);

#endif
