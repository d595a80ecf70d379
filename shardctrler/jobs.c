/* See jobs.h. */
#include "shardctrler/jobs.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "proto/node_level.h"
#include "shardctrler/transition.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static_assert((int)CONFIG_GROUP_LEVEL_JOBS > (int)NODE_LEVEL_V0_1, "0.1.0 has no jobs");
static_assert((int)CONFIG_GROUP_LEVEL_JOBS <= (int)NODE_LEVEL_V0_2, "0.2.0 has jobs");

struct config *jobs_done(const struct config *config)
{
    struct config *done = config_clone(config);
    for (uint32_t i = 0; i < done->job_count; i++) {
        done->owners[done->jobs[i].shard] = done->jobs[i].to;
    }
    for (uint32_t i = 0; i < done->group_count; i++) {
        done->groups[i].departed = done->groups[i].departed || done->groups[i].leaving;
        done->groups[i].leaving = false;
    }
    config_set_jobs(done, NULL, 0);
    return done;
}

bool jobs_are_read_by_all(const struct config *next)
{
    for (uint32_t i = 0; i < next->group_count; i++) {
        if (!next->groups[i].departed && next->groups[i].level < CONFIG_GROUP_LEVEL_JOBS) {
            return false;
        }
    }
    return true;
}

static const struct config_group *find_member(const struct config *config, uint64_t id)
{
    const struct config_group *group = config_find_group(config, id);
    return group != NULL && !group->departed ? group : NULL;
}

static bool owns_any(const uint64_t *owners, uint32_t shard_count, uint64_t id)
{
    for (uint32_t shard = 0; shard < shard_count; shard++) {
        if (owners[shard] == id) {
            return true;
        }
    }
    return false;
}

static int by_group_id(const void *a, const void *b)
{
    uint64_t x = ((const struct config_group *)a)->id;
    uint64_t y = ((const struct config_group *)b)->id;
    return x < y ? -1 : x > y;
}

static int by_shard(const void *a, const void *b)
{
    uint32_t x = ((const struct config_job *)a)->shard;
    uint32_t y = ((const struct config_job *)b)->shard;
    return x < y ? -1 : x > y;
}

/* The config after `config` with these owners and jobs. Its members are those of `next`, and whoever
 * else still owns a shard, as leaving. */
static struct config *make(const struct config *config, const struct config *next,
                           const uint64_t *owners, const struct config_job *jobs,
                           uint32_t job_count, uint64_t jobs_made)
{
    struct config_group *groups =
        mem_alloc(((size_t)config->group_count + next->group_count + 1) * sizeof(*groups));
    size_t count = 0;
    for (uint32_t i = 0; i < next->group_count; i++) {
        if (!next->groups[i].departed) {
            config_copy_group(&groups[count++], &next->groups[i]);
        }
    }
    size_t staying_count = count;
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        if (!group->departed && find_member(next, group->id) == NULL &&
            owns_any(owners, config->shard_count, group->id)) {
            config_copy_group(&groups[count], group);
            groups[count++].leaving = true;
        }
    }
    if (count > staying_count) {
        qsort(groups, count, sizeof(*groups), by_group_id);
    }
    struct config *made = transition_make(config, owners, groups, count);
    config_set_jobs(made, jobs, job_count);
    made->jobs_made = jobs_made;
    free(groups);
    return made;
}

struct config *jobs_defer(const struct config *config, const struct config *next,
                          enum config_job_why why, bool ahead)
{
    uint64_t *owners = mem_dup(config->owners, config->shard_count * sizeof(*owners));
    struct config_job *jobs = mem_calloc(config->shard_count, sizeof(*jobs));
    uint32_t job_count = 0;
    uint64_t jobs_made = config->jobs_made;
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        const struct config_job *job = config_find_job(config, shard);
        uint64_t owner = config->owners[shard];
        uint64_t wanted = next->owners[shard];
        const struct config_group *group = config_find_group(config, owner);
        bool may_stay = ahead || find_member(next, owner) != NULL ||
                        (group != NULL && group->leaving); /* not by this change */
        if (job != NULL && job->to == wanted && may_stay) {
            jobs[job_count++] = *job;
        } else if (ahead && owner != 0 && wanted != 0 && wanted != owner) {
            jobs[job_count++] = (struct config_job){.number = ++jobs_made,
                                                    .shard = shard,
                                                    .to = wanted,
                                                    .since = config->number + 1,
                                                    .why = why};
        } else {
            owners[shard] = wanted;
        }
    }
    struct config *made = make(config, next, owners, jobs, job_count, jobs_made);
    free(jobs);
    free(owners);
    return made;
}

/* ---- ChangeJobs ---- */

static bool is_named(const struct msg_change_jobs_request *request, uint64_t number)
{
    for (uint32_t i = 0; i < request->job_count; i++) {
        if (request->jobs[i] == number) {
            return true;
        }
    }
    return request->job_count == 0;
}

static int check_numbers(const struct config *config, const struct msg_change_jobs_request *request,
                         char *why, size_t why_size)
{
    if (request->action == MSG_JOB_HAND_OVER && request->job_count == 0) {
        (void)snprintf(why, why_size,
                       "HAND_OVER requires the numbers of the migrations that are ready");
        return ERR_INVALID;
    }
    for (uint32_t i = 0; i < request->job_count; i++) {
        if (request->jobs[i] == 0 || request->jobs[i] > config->jobs_made) {
            (void)snprintf(why, why_size,
                           "migration %" PRIu64 " does not exist; the newest is %" PRIu64,
                           request->jobs[i], config->jobs_made);
            return ERR_NOT_FOUND;
        }
    }
    return 0;
}

/* What becomes of one job. False: it is over. *changed: it is another one since. */
static bool change_job(enum msg_job_action action, const struct config *config,
                       struct config_job *job, uint64_t *owners, struct config *members,
                       bool *changed)
{
    struct config_job before = *job;
    struct config_group *owner =
        (struct config_group *)(uintptr_t)config_find_group(members, config->owners[job->shard]);
    switch (action) {
    case MSG_JOB_HAND_OVER:
        if (job->paused) {
            return true;
        }
        owners[job->shard] = job->to;
        *changed = true;
        return false;
    case MSG_JOB_CANCEL:
        owner->departed = false; /* it keeps a shard, so it does not leave */
        *changed = true;
        return false;
    case MSG_JOB_PAUSE:
    case MSG_JOB_RESUME:
        job->paused = action == MSG_JOB_PAUSE;
        *changed = *changed || job->paused != before.paused;
        return true;
    case MSG_JOB_LIMIT:
        return true;
    case MSG_JOB_TAKE_BACK: /* these are no business of any job that there is */
    case MSG_JOB_MOVED:
    case MSG_JOB_BALANCE:
        break;
    }
    UNREACHABLE();
}

/* *out NULL: it is so already. */
static int limit_group(const struct config *config, const struct msg_change_jobs_request *request,
                       struct config **out, char *why, size_t why_size)
{
    uint64_t id = request->from_group != 0 ? request->from_group : request->to_group;
    const struct config_group *listed = find_member(config, id);
    if (listed == NULL || (request->from_group != 0 && request->to_group != 0)) {
        (void)snprintf(why, why_size,
                       listed == NULL ? "group %" PRIu64 " is not in config %" PRIu64
                                      : "a rate limit needs either a source group or a destination "
                                        "group",
                       id, config->number);
        return listed == NULL ? ERR_GROUP_UNKNOWN : ERR_INVALID;
    }
    struct config_group group = *listed;
    uint64_t *limit =
        request->from_group != 0 ? &group.copy_from_bytes_per_s : &group.copy_to_bytes_per_s;
    if (*limit != request->copy_bytes_per_s) {
        *limit = request->copy_bytes_per_s;
        *out = transition_make_members(config, &group);
    }
    return 0;
}

int jobs_change(const struct config *config, const struct msg_change_jobs_request *request,
                struct config **out, char *why, size_t why_size)
{
    *out = NULL;
    int error = check_numbers(config, request, why, why_size);
    if (error != 0) {
        return error;
    }
    if (request->from_group != 0 || request->to_group != 0) {
        return request->action == MSG_JOB_LIMIT ? limit_group(config, request, out, why, why_size)
                                                : ERR_INVALID;
    }
    uint64_t *owners = mem_dup(config->owners, config->shard_count * sizeof(*owners));
    struct config_job *jobs = mem_calloc((size_t)config->job_count + 1, sizeof(*jobs));
    struct config *members = jobs_done(config); /* its groups: those that do not leave */
    uint32_t job_count = 0;
    bool limits =
        request->action == MSG_JOB_LIMIT && request->copy_bytes_per_s != config->copy_bytes_per_s;
    bool changed = limits;
    for (uint32_t i = 0; i < config->job_count; i++) {
        struct config_job job = config->jobs[i];
        if (!is_named(request, job.number) ||
            change_job(request->action, config, &job, owners, members, &changed)) {
            jobs[job_count++] = job;
        }
    }
    if (changed) {
        *out = make(config, members, owners, jobs, job_count, config->jobs_made);
    }
    if (limits) {
        (*out)->copy_bytes_per_s = request->copy_bytes_per_s;
    }
    config_free(members);
    free(jobs);
    free(owners);
    return 0;
}

/* `config`, as if the group had not left. */
static struct config *with_group(const struct config *config, uint64_t id)
{
    struct config *changed = config_clone(config);
    for (uint32_t i = 0; i < changed->group_count; i++) {
        struct config_group *group = &changed->groups[i];
        if (group->id == id && group->departed) {
            group->departed = false;
            group->leaving = true;
        }
    }
    return changed;
}

int jobs_take_back(const struct config *config, const struct msg_change_jobs_request *request,
                   enum config_job_why job_why, bool ahead, struct config **out, char *why,
                   size_t why_size)
{
    uint32_t shard = request->shard;
    uint64_t group = request->group;
    *out = NULL;
    if (shard >= config->shard_count || config_find_group(config, group) == NULL) {
        (void)snprintf(why, why_size,
                       "config %" PRIu64 " has no shard %" PRIu32 " or no group %" PRIu64,
                       config->number, shard, group);
        return shard >= config->shard_count ? ERR_SHARD_RANGE : ERR_GROUP_UNKNOWN;
    }
    if (config->owners[shard] == group || config->owners[shard] == 0) {
        return 0;
    }
    if (request->newest_number != config->number) {
        (void)snprintf(why, why_size, "the newest config is %" PRIu64 ", not %" PRIu64,
                       config->number, request->newest_number);
        return ERR_EXISTS;
    }
    const struct config_job *job = config_find_job(config, shard);
    uint64_t to = job != NULL ? job->to : config->owners[shard];
    struct config *from = with_group(config, group);
    struct config *members = jobs_done(from);
    uint64_t *owners = mem_dup(config->owners, config->shard_count * sizeof(*owners));
    struct config_job *jobs = mem_calloc((size_t)config->job_count + 1, sizeof(*jobs));
    uint32_t count = 0;
    uint64_t jobs_made = config->jobs_made;
    owners[shard] = group;
    for (uint32_t i = 0; i < config->job_count; i++) {
        if (config->jobs[i].shard != shard) {
            jobs[count++] = config->jobs[i];
        }
    }
    if (ahead && to != group) {
        jobs[count++] = (struct config_job){.number = ++jobs_made,
                                            .shard = shard,
                                            .to = to,
                                            .since = config->number + 1,
                                            .why = job_why};
    }
    qsort(jobs, count, sizeof(*jobs), by_shard);
    *out = make(from, members, owners, jobs, count, jobs_made);
    free(jobs);
    free(owners);
    config_free(members);
    config_free(from);
    return 0;
}
