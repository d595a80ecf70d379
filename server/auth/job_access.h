/* Ownership of MapReduce keys (proto/keys/job_keys.h). These rules apply in addition to the permissions
 * of a user's roles, and never grant anything.
 *
 *   - A worker is a user who may read and write all keys, or who has JOB_WORKER_ROLE. It may use
 *     the keys of all jobs. A user who may read all keys may also read these.
 *   - Other users may use only the keys of jobs whose ID has their owner tag. They may not write
 *     task results, which tell workers where to connect.
 *   - Any user may list the IDs and phases of jobs, to find its own.
 *
 * So a worker that finds a job with an owner tag knows that this user, or a worker, wrote all of
 * it. The functions are pure. */
#ifndef AUTH_JOB_ACCESS_H
#define AUTH_JOB_ACCESS_H

#include "proto/keys/job_keys.h"
#include "server/auth/request.h"

/* Writes the user's owner tag and a NUL. */
void job_access_owner_tag(const char *user, char out[JOB_OWNER_TAG_BYTES + 1]);

/* Whether `caller`, whose roles permit `claim`, may proceed. If not, `why` has the reason. */
bool job_access_permits(const struct roles *roles, const struct roles_user *caller,
                        const struct claim *claim, char *why, size_t why_size);

#endif
