/* Checks a job against its submitter's current permissions, with the queries of proto/keys/job_keys.h.
 * Without authorization, every query succeeds.
 *
 * A submitter can rewrite its job's description and open tasks at any time. So a worker checks the
 * very copies that it is about to run.
 *
 * Thread-safe. The functions with a client wait for the cluster. They return SKV_OK, SKV_DENIED, or
 * another code of shardkv.h if the answer is unknown. */
#ifndef MAPREDUCE_JOB_PERMISSIONS_H
#define MAPREDUCE_JOB_PERMISSIONS_H

#include "mapreduce/job.h"

/* Whether `id` is safe to use in keys and file names. */
bool job_id_is_valid(const char *id);

/* Whether the job has no work directory, or one that is named after `id` and is next to the output.
 * Workers write to that directory and delete it, so it must not be an arbitrary one. */
bool job_work_is_valid(const char *id, const json_t *job);

/* `action` is one of JOB_ACTION_*. */
int job_query_permission(struct skv_client *client, const char *id, const char *user,
                         const char *action, const char *prefix);

/* `input` is that of a task, or NULL. With SKV_DENIED, `why` has the reason. */
int job_check_permissions(struct skv_client *client, const char *id, const json_t *job,
                          const json_t *input, char why[SKV_ERROR_TEXT_BYTES]);

#endif
