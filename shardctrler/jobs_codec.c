/* See jobs_codec.h. */
#include "shardctrler/jobs_codec.h"

#include <stdlib.h>

static bool same_job(const struct config_job *a, const struct config_job *b)
{
    if (a == NULL || b == NULL) {
        return a == b;
    }
    return a->number == b->number && a->to == b->to && a->since == b->since && a->why == b->why &&
           a->paused == b->paused;
}

/* Appends those of `config` that differ; gives how many there are. */
static uint32_t put_changed(const struct config *from, const struct config *config, struct buf *out)
{
    uint32_t count = 0;
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        const struct config_job *job = config_find_job(config, shard);
        if (same_job(job, config_find_job(from, shard))) {
            continue;
        }
        count++;
        put_varint(out, shard);
        put_varint(out, job != NULL ? job->number : 0);
        if (job != NULL) {
            put_varint(out, job->to);
            put_varint(out, job->since);
            put_u8(out, (uint8_t)job->why);
            put_u8(out, job->paused ? 1 : 0);
        }
    }
    return count;
}

bool jobs_encode_difference(const struct config *from, const struct config *config, struct buf *out)
{
    struct buf changed;
    buf_init(&changed);
    uint32_t count = put_changed(from, config, &changed);
    bool differs = count > 0 || from->jobs_made != config->jobs_made ||
                   from->copy_bytes_per_s != config->copy_bytes_per_s;
    if (differs) {
        put_varint(out, config->jobs_made);
        put_varint(out, config->copy_bytes_per_s);
        put_varint(out, count);
        buf_append_bytes(out, buf_view(&changed));
    }
    buf_deinit(&changed);
    return differs;
}

/* One difference, into the table of jobs by shard. False: there cannot be such a job. */
static bool decode_job(struct reader *reader, const struct config *config, struct config_job *jobs)
{
    uint64_t shard = get_varint(reader);
    uint64_t number = get_varint(reader);
    if (reader->failed || shard >= config->shard_count || number > config->jobs_made) {
        return false;
    }
    struct config_job *job = &jobs[shard];
    *job = (struct config_job){.number = number, .shard = (uint32_t)shard};
    if (number == 0) {
        return true;
    }
    job->to = get_varint(reader);
    job->since = get_varint(reader);
    uint8_t why = get_u8(reader);
    job->why = (enum config_job_why)why;
    job->paused = get_u8(reader) != 0;
    const struct config_group *to = config_find_group(config, job->to);
    return !reader->failed && to != NULL && !to->departed && config->owners[shard] != 0 &&
           config->owners[shard] != job->to && job->since > 0 && job->since <= config->number &&
           why >= CONFIG_JOB_JOIN &&
           why <= (shard < config->map->hash_count ? CONFIG_JOB_BALANCE : CONFIG_JOB_MERGE);
}

int jobs_decode_difference(struct reader *reader, struct config *config)
{
    uint64_t made_before = config->jobs_made;
    struct config_job *jobs = mem_calloc(config->shard_count, sizeof(*jobs)); /* number 0: none */
    for (uint32_t i = 0; i < config->job_count; i++) {
        jobs[config->jobs[i].shard] = config->jobs[i];
    }
    config->jobs_made = get_varint(reader);
    config->copy_bytes_per_s = get_varint(reader);
    uint64_t count = get_varint(reader);
    bool good = !reader->failed && config->jobs_made >= made_before;
    for (uint64_t i = 0; good && i < count; i++) {
        good = decode_job(reader, config, jobs);
    }
    uint32_t kept = 0;
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        if (jobs[shard].number != 0) {
            jobs[kept++] = jobs[shard];
        }
    }
    config_set_jobs(config, jobs, kept);
    free(jobs);
    return good ? 0 : ERR_CORRUPT;
}
