/* Config of shardkv.proto, to and from struct config.
 *
 * Thread: any; no state. Invariant: what config_decode gives has tables as long as its counts say,
 * groups by ascending id, and names no group that is not listed, so that nobody above checks it
 * again. */
#include "proto/config.h"

#include "base/assert.h"
#include <string.h>

void config_encode(const struct config *config, struct buf *out)
{
    uint32_t hash_count = config->map->hash_count;
    uint32_t hash_jobs = 0;
    while (hash_jobs < config->job_count && config->jobs[hash_jobs].shard < hash_count) {
        hash_jobs++;
    }
    struct buf map = {0};
    if (config->map->version != SHARD_MAP_FIRST_VERSION) {
        shard_map_encode(config->map, 0, &map);
    }
    const struct msg_config message = {
        .number = config->number,
        .foundation = config->foundation,
        .shard_count = hash_count,
        .owner_count = hash_count,
        .owners = config->owners,
        .source_count = hash_count,
        .sources = config->sources,
        .group_count = config->group_count,
        .groups = config->groups,
        .job_count = hash_jobs,
        .jobs = config->jobs,
        .jobs_made = config->jobs_made,
        .copy_bytes_per_s = config->copy_bytes_per_s,
        .shard_map = buf_view(&map),
        .range_owner_count = config->shard_count - hash_count,
        .range_owners = config->owners + hash_count,
        .range_source_count = config->shard_count - hash_count,
        .range_sources = config->sources + hash_count,
        .range_job_count = config->job_count - hash_jobs,
        .range_jobs = hash_jobs < config->job_count ? config->jobs + hash_jobs : NULL};
    msg_config_encode(&message, out);
    buf_deinit(&map);
}

/* ---- decoding ---- */

/* What config.h says of jobs. */
static bool jobs_are_right(const struct config *config)
{
    for (uint32_t i = 0; i < config->job_count; i++) {
        const struct config_job *job = &config->jobs[i];
        const struct config_group *to = config_find_group(config, job->to);
        unsigned why = (unsigned)job->why; /* what came need not be one of the enum's */
        unsigned why_max =
            shard_map_is_range(config->map, job->shard) ? CONFIG_JOB_MERGE : CONFIG_JOB_BALANCE;
        bool ascends = i == 0 || config->jobs[i - 1].shard < job->shard;
        if (!ascends || job->shard >= config->shard_count || job->number == 0 ||
            job->number > config->jobs_made || job->since == 0 || job->since > config->number ||
            why < CONFIG_JOB_JOIN || why > why_max || to == NULL || to->departed ||
            config->owners[job->shard] == 0 || config->owners[job->shard] == job->to) {
            return false;
        }
    }
    return true;
}

static bool replicas_are_right(const struct config_group *group)
{
    for (uint32_t i = 0; i < group->replica_count; i++) {
        if (group->replicas[i].id == 0 || group->replicas[i].address[0] == '\0') {
            return false;
        }
        for (uint32_t j = 0; j < i; j++) {
            if (group->replicas[j].id == group->replicas[i].id) {
                return false;
            }
        }
    }
    return group->replica_count > 0;
}

static bool groups_are_right(const struct config *config)
{
    for (uint32_t i = 0; i < config->group_count; i++) {
        uint64_t id_before = i == 0 ? 0 : config->groups[i - 1].id;
        if (config->groups[i].id <= id_before || !replicas_are_right(&config->groups[i])) {
            return false;
        }
    }
    return true;
}

/* Each shard's owner and source is nobody or a listed group; who has left owns nothing. */
static bool tables_are_right(const struct config *config)
{
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        uint64_t owner_id = config->owners[shard];
        if (owner_id != 0) {
            const struct config_group *owner = config_find_group(config, owner_id);
            if (owner == NULL || owner->departed) {
                return false;
            }
        }
        uint64_t source_id = config->sources[shard];
        if (source_id != 0 && config_find_group(config, source_id) == NULL) {
            return false;
        }
    }
    return true;
}

static bool take_map(struct config *config, struct bytes encoded)
{
    const struct shard_map *map = NULL;
    bool valid = shard_map_decode(NULL, encoded, &map) == 0 &&
                 map->hash_count == config->shard_count && map->shard_count <= SHARD_COUNT_MAX;
    if (valid) {
        config_set_map(config, map);
    }
    shard_map_unref(map);
    return valid;
}

/* Copies the entries of the hash shards, and after them those of the range shards. */
static void join_tables(void *out, const void *hash, size_t hash_bytes, const void *range,
                        size_t range_bytes)
{
    memcpy(out, hash_bytes > 0 ? hash : "", hash_bytes);
    memcpy((uint8_t *)out + hash_bytes, range_bytes > 0 ? range : "", range_bytes);
}

/* Takes the message's groups. False: its parts do not fit each other. */
static bool fill_config(struct config *config, struct msg_config *message)
{
    if ((message->shard_map.size > 0 && !take_map(config, message->shard_map)) ||
        message->owner_count + message->range_owner_count != config->shard_count ||
        message->source_count + message->range_source_count != config->shard_count) {
        return false;
    }
    config->foundation = message->foundation;
    config->jobs_made = message->jobs_made;
    config->copy_bytes_per_s = message->copy_bytes_per_s;
    join_tables(config->owners, message->owners, message->owner_count * sizeof(uint64_t),
                message->range_owners, message->range_owner_count * sizeof(uint64_t));
    join_tables(config->sources, message->sources, message->source_count * sizeof(uint64_t),
                message->range_sources, message->range_source_count * sizeof(uint64_t));
    config->job_count = message->job_count + message->range_job_count;
    if (config->job_count > 0) {
        config->jobs = mem_calloc(config->job_count, sizeof(struct config_job));
        join_tables(config->jobs, message->jobs, message->job_count * sizeof(struct config_job),
                    message->range_jobs, message->range_job_count * sizeof(struct config_job));
    }
    config->group_count = message->group_count;
    config->groups = message->groups;
    message->groups = NULL;
    return groups_are_right(config) && tables_are_right(config) && jobs_are_right(config);
}

int config_decode(struct bytes bytes, struct config **out)
{
    struct msg_config message;
    *out = NULL;
    int error = msg_config_decode(bytes, &message);
    if (error == 0 && (message.shard_count == 0 || message.shard_count > SHARD_COUNT_MAX)) {
        error = ERR_PROTOCOL;
    }
    struct config *config = error == 0 ? config_create(message.number, message.shard_count) : NULL;
    if (error == 0 && fill_config(config, &message)) {
        *out = config;
    } else if (error == 0) {
        config_free(config);
        error = ERR_PROTOCOL;
    }
    msg_config_deinit(&message);
    return error;
}
