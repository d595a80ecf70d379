/* Config of shardkv.proto, to and from struct config.
 *
 * Thread: any; no state. Invariant: what config_decode gives has tables as long as its counts say,
 * groups by ascending id, and names no group that is not listed, so that nobody above checks it
 * again. */
#include "proto/messages/messages_parts.h"

#include "base/assert.h"
#include <stdlib.h>
#include <string.h>

static bool config_put_group(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                             uint32_t index)
{
    const struct config *config = context;
    return msg__put_group(stream, field, &config->groups[index]);
}

static_assert(CONFIG_JOB_JOIN == (int)shardkv_v1_Job_Why_JOIN &&
                  CONFIG_JOB_MERGE == (int)shardkv_v1_Job_Why_MERGE,
              "the numbers are those of the .proto");

static bool config_put_job(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                           uint32_t index)
{
    const struct config_job *job = (const struct config_job *)context + index;
    shardkv_v1_Job pb = shardkv_v1_Job_init_zero;
    pb.number = job->number;
    pb.shard = job->shard;
    pb.to = job->to;
    pb.since = job->since;
    pb.why = (shardkv_v1_Job_Why)job->why;
    pb.paused = job->paused;
    return wire_put_message(stream, field, shardkv_v1_Job_fields, &pb);
}

void config_encode(const struct config *config, struct buf *out)
{
    ASSERT_CMP(config->shard_count, <=, SHARD_COUNT_MAX);
    ASSERT_CMP(config->group_count, <=, GROUPS_MAX);
    shardkv_v1_Config pb = shardkv_v1_Config_init_zero;
    struct wire_numbers_out owners;
    struct wire_numbers_out sources;
    struct wire_parts groups;
    struct wire_parts jobs;
    struct wire_numbers_out range_owners;
    struct wire_numbers_out range_sources;
    struct wire_parts range_jobs;
    pb.number = config->number;
    pb.foundation = config->foundation;
    uint32_t hash_count = config->map->hash_count;
    uint32_t range_count = config->shard_count - hash_count;
    uint32_t hash_jobs = 0;
    while (hash_jobs < config->job_count && config->jobs[hash_jobs].shard < hash_count) {
        hash_jobs++;
    }
    pb.shard_count = hash_count;
    wire_put_numbers(&pb.owners, &owners, hash_count, config->owners);
    wire_put_numbers(&pb.sources, &sources, hash_count, config->sources);
    wire_put_numbers(&pb.range_owners, &range_owners, range_count, config->owners + hash_count);
    wire_put_numbers(&pb.range_sources, &range_sources, range_count, config->sources + hash_count);
    wire_put_parts(&pb.groups, &groups, config->group_count, config_put_group, config);
    wire_put_parts(&pb.jobs, &jobs, hash_jobs, config_put_job, config->jobs);
    if (hash_jobs < config->job_count) {
        wire_put_parts(&pb.range_jobs, &range_jobs, config->job_count - hash_jobs, config_put_job,
                       config->jobs + hash_jobs);
    }
    struct buf map = {0};
    if (config->map->version != SHARD_MAP_FIRST_VERSION) {
        shard_map_encode(config->map, 0, &map);
    }
    const struct bytes map_bytes = buf_view(&map);
    wire_put_bytes(&pb.shard_map, &map_bytes);
    pb.jobs_made = config->jobs_made;
    pb.copy_bytes_per_s = config->copy_bytes_per_s;
    wire_encode(shardkv_v1_Config_fields, &pb, out);
    buf_deinit(&map);
}

/* ---- decoding ---- */

struct groups_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct config_group */
};

struct jobs_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct config_job */
};

static int config_take_job(void *context, struct bytes element)
{
    struct jobs_in *in = context;
    shardkv_v1_Job pb = shardkv_v1_Job_init_zero;
    struct wire_decoder decoder = {.input = element};
    int error = wire_decode(&decoder, shardkv_v1_Job_fields, &pb);
    error = error != 0 ? error
                       : wire_array_grow(&in->items, &in->capacity, in->count, SHARD_COUNT_MAX,
                                         sizeof(struct config_job));
    if (error != 0) {
        return error;
    }
    struct config_job *jobs = in->items;
    jobs[in->count++] = (struct config_job){.number = pb.number,
                                            .shard = pb.shard,
                                            .to = pb.to,
                                            .since = pb.since,
                                            .why = (enum config_job_why)pb.why,
                                            .paused = pb.paused};
    return 0;
}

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

static int config_take_group(void *context, struct bytes element)
{
    struct groups_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, GROUPS_MAX,
                                sizeof(struct config_group));
    if (error != 0) {
        return error;
    }
    struct config_group *groups = in->items;
    struct config_group *group = &groups[in->count];
    error = msg__group_decode(element, group);
    if (error != 0) {
        return error;
    }
    uint64_t id_before = in->count == 0 ? 0 : groups[in->count - 1].id;
    if (group->id <= id_before || !replicas_are_right(group)) {
        return ERR_PROTOCOL;
    }
    in->count++;
    return 0;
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

/* The config of parts that were read; takes the groups and copies the tables. NULL when they do not
 * fit each other. */
static struct config *config_of_parts(const shardkv_v1_Config *pb, struct bytes map,
                                      const struct wire_numbers *owners,
                                      const struct wire_numbers *sources, struct groups_in *groups,
                                      const struct jobs_in *jobs)
{
    if (pb->shard_count == 0 || pb->shard_count > SHARD_COUNT_MAX) {
        return NULL;
    }
    struct config *config = config_create(pb->number, pb->shard_count);
    if ((map.size > 0 && !take_map(config, map)) || owners->count != config->shard_count ||
        sources->count != config->shard_count) {
        config_free(config);
        return NULL;
    }
    config->foundation = pb->foundation;
    memcpy(config->owners, owners->items, owners->count * sizeof(*owners->items));
    memcpy(config->sources, sources->items, sources->count * sizeof(*sources->items));
    config->group_count = groups->count;
    config->groups = groups->items;
    groups->items = NULL;
    config->jobs_made = pb->jobs_made;
    config->copy_bytes_per_s = pb->copy_bytes_per_s;
    config_set_jobs(config, jobs->items, jobs->count);
    if (!tables_are_right(config) || !jobs_are_right(config)) {
        config_free(config);
        return NULL;
    }
    return config;
}

int config_decode(struct bytes bytes, struct config **out)
{
    shardkv_v1_Config pb = shardkv_v1_Config_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_numbers owners;
    struct wire_numbers sources;
    struct groups_in groups_in = {0};
    struct wire_list groups;
    struct jobs_in jobs_in = {0};
    struct wire_list jobs;
    *out = NULL;
    wire_bind_numbers(&pb.owners, &owners, &decoder, SHARD_COUNT_MAX);
    wire_bind_numbers(&pb.sources, &sources, &decoder, SHARD_COUNT_MAX);
    wire_bind_list(&pb.groups, &groups, &decoder, config_take_group, &groups_in);
    wire_bind_list(&pb.jobs, &jobs, &decoder, config_take_job, &jobs_in);
    /* The range shards continue the same tables, because fields are encoded in ascending order. */
    pb.range_owners = pb.owners;
    pb.range_sources = pb.sources;
    pb.range_jobs = pb.jobs;
    struct wire_bytes map;
    wire_bind_bytes(&pb.shard_map, &map, &decoder, MESSAGE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_Config_fields, &pb);
    if (error == 0) {
        *out = config_of_parts(&pb, map.view, &owners, &sources, &groups_in, &jobs_in);
        error = *out == NULL ? ERR_PROTOCOL : 0;
    }
    free(owners.items);
    free(sources.items);
    free(groups_in.items);
    free(jobs_in.items);
    return error;
}
