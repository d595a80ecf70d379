/* Shards that are copied before their owner changes: the jobs of a config (struct config_job). Pure.
 *
 * A change is first made as if every job were done; then the shards whose data has still to be copied
 * stay with whom they are, each with a job.
 *
 *   Join, Leave, Move --jobs_defer--> job --jobs_change: HAND_OVER--> the new owner's
 *                                      |       '--jobs_take_back--> a new job, should that one not take it
 *                                      |---------------- CANCEL-----> gone, the shard stays
 *                                      '-- another change of its owner, or of its target --> gone
 *
 * A group that leaves is listed as leaving until others own all that it had; to cancel a job of its
 * shards keeps it. */
#ifndef SHARDCTRLER_JOBS_H
#define SHARDCTRLER_JOBS_H

#include "base/error.h"
#include "proto/config.h"
#include "proto/messages/messages.h"

/* `config` with every job done and every leaving group gone: what a change is to be made from. gives. */
struct config *jobs_done(const struct config *config);
/* Every group that is not about to leave, as `next` lists them, is known to copy shards ahead. */
bool jobs_are_read_by_all(const struct config *next);
/* `next`: what the change makes of jobs_done(config). `ahead`: its moves become jobs; else the config
 * that comes out makes them at once, and only jobs that were there before stay. gives. */
struct config *jobs_defer(const struct config *config, const struct config *next,
                          enum config_job_why why, bool ahead);
/* *out NULL: there is nothing to change. gives. ERR_NOT_FOUND: there is no such job, unless it may have
 * ended just so; `why` says which. */
int jobs_change(const struct config *config, const struct msg_change_jobs_request *request,
                struct config **out, char *why, size_t why_size) MUST_USE;
/* A shard that was given to a group which did not take it goes back to `request->group`, which has it, and is
 * to be copied anew: for the reason `why`, to who has it now, or is to have it. ERR_EXISTS: there is a newer config
 * than request->newest_number. Without `ahead` there is no job: it stays. *out NULL: it is back. gives. */
int jobs_take_back(const struct config *config, const struct msg_change_jobs_request *request,
                   enum config_job_why job_why, bool ahead, struct config **out, char *why,
                   size_t why_size) MUST_USE;

#endif
