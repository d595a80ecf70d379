/* See range_round.h. */
#include "shardctrler/balance/range_round.h"

/* A group receives ranges while each disk has this much free, which `shardctl health` also demands.
 * Below half of it, the group gives ranges away. */
#define FREE_BYTES_MIN (UINT64_C(10) << 30)
enum { FREE_SHARE_MIN = 10 };
enum { RECOVERY_CHECK_MS = 10000 };

static struct range_group describe_group(const struct polled_group *polled,
                                         const struct range_figures *figures)
{
    const struct range_stats *hashed =
        &figures->hash_shards[polled->group - figures->config->groups];
    struct range_group group = {.id = polled->group->id,
                                .hash_bytes = hashed->bytes,
                                .hash_load = hashed->load,
                                .usable_bytes = UINT64_MAX,
                                .may_migrate = hashed->has_size,
                                .is_leaving = polled->group->leaving};
    for (uint32_t i = 0; i < polled->group->replica_count; i++) {
        const struct msg_status_response *status = polled->replicas[i];
        if (status != NULL && status->disk_total_bytes != 0) {
            uint64_t share = status->disk_total_bytes / FREE_SHARE_MIN;
            uint64_t reserve = share < FREE_BYTES_MIN ? share : FREE_BYTES_MIN;
            uint64_t usable =
                status->disk_free_bytes > reserve ? status->disk_free_bytes - reserve : 0;
            group.usable_bytes = usable < group.usable_bytes ? usable : group.usable_bytes;
            group.is_full |= status->disk_free_bytes < reserve / 2;
        }
    }
    for (uint32_t i = 0; polled->is_healthy && i < polled->leader->shard_count; i++) {
        const struct msg_shard_status *shard = &polled->leader->shards[i];
        group.is_dropping |= shard->state == SHARD_DROPPING &&
                             shard_map_is_range(figures->config->map, shard->shard);
    }
    bool is_healthy = polled->is_healthy;
    for (uint32_t i = 0; is_healthy && i < polled->leader->member_count; i++) {
        is_healthy = polled->leader->members[i].active;
    }
    /* An unhealthy group receives nothing. It still gives, because its fault may last. */
    group.usable_bytes = is_healthy ? group.usable_bytes : 0;
    return group;
}

/* Repairs, node jobs and the migrations of hash shards have priority. */
static void note_jobs(const struct range_round_input *input, struct range_cluster *cluster)
{
    const struct group_poll *poll = input->poll;
    for (size_t i = 0; i < input->topology->jobs.count; i++) {
        const struct topology_job *job = &input->topology->jobs.items[i];
        size_t index = group_poll_index(poll, job->group_id);
        if (index < poll->group_count && topology_job_runs(input->topology, job)) {
            cluster->groups.items[index].may_migrate = false;
        }
    }
    for (uint32_t i = 0; i < poll->config->job_count; i++) {
        const struct config_job *job = &poll->config->jobs[i];
        const uint64_t ids[] = {job->to, poll->config->owners[job->shard]};
        for (size_t k = 0; k < 2 && !job->paused; k++) {
            size_t index = group_poll_index(poll, ids[k]);
            if (index < poll->group_count) {
                cluster->groups.items[index].migrations++;
                cluster->groups.items[index].may_migrate &=
                    shard_map_is_range(poll->config->map, job->shard);
            }
        }
    }
}

/* gives each shard's status according to its owner's leader; all zero if there is none. */
static struct msg_shard_status *collect_shards(const struct group_poll *poll)
{
    const struct config *config = poll->config;
    struct msg_shard_status *shards = mem_calloc(config->shard_count, sizeof(*shards));
    for (size_t i = 0; i < poll->group_count; i++) {
        const struct msg_status_response *leader = poll->groups[i].leader;
        for (uint32_t k = 0; leader != NULL && k < leader->shard_count; k++) {
            uint32_t shard = leader->shards[k].shard;
            if (shard < config->shard_count && config->owners[shard] == leader->group_id) {
                shards[shard] = leader->shards[k];
                shards[shard].transferable &= config_find_job(config, shard) == NULL;
            }
        }
    }
    return shards;
}

/* Plans nothing for a group with a suspect copy, or for that shard's destination and owner. */
static void note_recoveries(const struct group_poll *poll, const struct range_plan *plan,
                            struct range_cluster *cluster)
{
    const struct config *config = poll->config;
    bool *waits = mem_calloc(poll->group_count + 1, sizeof(*waits)); /* the last: unlisted groups */
    bool all_wait = false;
    for (size_t i = 0; i < poll->group_count; i++) {
        const struct msg_status_response *leader = poll->groups[i].leader;
        for (uint32_t k = 0; leader != NULL && k < leader->shard_count; k++) {
            const struct msg_shard_status *copy = &leader->shards[k];
            if ((copy->delays & MSG_DELAY_SUSPECT) == 0) {
                continue;
            }
            uint64_t owner = copy->shard < config->shard_count ? config->owners[copy->shard] : 0;
            waits[i] = true;
            waits[group_poll_index(poll, copy->peer_group)] = true;
            waits[group_poll_index(poll, owner)] = true;
            /* The group detects lost configs by their numbers, which new configs would reuse. */
            all_wait |= leader->former_controllers != config->foundation ||
                        leader->config_number > config->number;
            /* Its check restarts if a config appears meanwhile. */
            all_wait |= cluster->now_ms < plan->acted_ms + RECOVERY_CHECK_MS;
        }
    }
    for (size_t i = 0; i < cluster->groups.count; i++) {
        cluster->groups.items[i].may_migrate &= !waits[i];
    }
    for (size_t i = 0; i < cluster->ranges.count; i++) {
        cluster->ranges.items[i].is_ready &= !all_wait && !waits[cluster->ranges.items[i].group];
    }
    free(waits);
}

static uint32_t future_group(const struct group_poll *poll, uint32_t shard)
{
    const struct config_job *job = config_find_job(poll->config, shard);
    return (uint32_t)group_poll_index(poll, job != NULL ? job->to : poll->config->owners[shard]);
}

/* False if a range has no owner. */
static bool describe_ranges(const struct range_round_input *input,
                            const struct range_figures *figures, struct range_cluster *cluster)
{
    const struct group_poll *poll = input->poll;
    const struct shard_map *map = poll->config->map;
    struct msg_shard_status *shards = collect_shards(poll);
    /* A paused planner still observes, so that its waiting times stay correct. */
    bool may_act = !input->settings.paused && key_interval_is_empty(map->fence);
    bool are_owned = true;
    for (uint32_t i = 0; i < map->order_count; i++) {
        uint32_t shard = map->order[i];
        ARRAY_PUSH(&cluster->ranges,
                   (struct range_view){.stats = figures->shards[shard],
                                       .group = future_group(poll, shard),
                                       .ttl_clock_ms = shards[shard].ttl_clock_ms,
                                       .is_ready = may_act && shards[shard].transferable});
        are_owned = are_owned && cluster->ranges.items[i].group < poll->group_count;
    }
    for (uint32_t i = 0, first = 0; i < map->prefix_count; i++) {
        if (shard_map_overlap(map, map->prefixes[i].keys, &first) > 0 &&
            first < cluster->ranges.count) {
            cluster->ranges.items[first].starts_prefix = true;
        }
    }
    for (uint32_t shard = map->hash_count; shard < map->shard_count; shard++) {
        if (key_interval_is_empty(shard_map_keys(map, shard)) &&
            future_group(poll, shard) < poll->group_count) {
            ARRAY_PUSH(&cluster->spares, (struct range_spare){shard, future_group(poll, shard),
                                                              shards[shard].transferable});
        }
    }
    free(shards);
    return are_owned;
}

void range_round_run(const struct range_round_input *input, struct range_plan *plan,
                     struct range_figures *figures)
{
    const struct group_poll *poll = input->poll;
    const struct config *config = poll->config;
    uint32_t capacity = range_capacity(config->map);
    uint32_t used = config->shard_count - config->map->hash_count;
    struct range_cluster cluster = {.now_ms = input->now_ms,
                                    .policy = range_policy_of(&input->settings),
                                    .shard_count = config->shard_count,
                                    .new_shards_max = capacity > used ? capacity - used : 0,
                                    .ranges_max = capacity};
    range_figures_init(figures, config);
    for (size_t i = 0; i < poll->group_count; i++) {
        const struct polled_group *polled = &poll->groups[i];
        for (uint32_t k = 0; k < polled->group->replica_count; k++) {
            if (polled->replicas[k] != NULL) {
                range_figures_add(figures, polled->replicas[k],
                                  polled->replicas[k] == polled->leader);
            }
        }
        ARRAY_PUSH(&cluster.groups, describe_group(polled, figures));
    }
    plan->steps.count = 0;
    if (cluster.groups.count > 0 && describe_ranges(input, figures, &cluster)) {
        note_jobs(input, &cluster);
        note_recoveries(poll, plan, &cluster);
        range_plan_round(&cluster, plan);
    }
    for (size_t i = 0; i < plan->steps.count; i++) {
        struct range_step *step = &plan->steps.items[i];
        uint64_t reported = poll->groups[future_group(poll, step->shard)].leader->config_number;
        /* The step must be refused if the shard has changed since either of the two. */
        step->reported_config = reported < config->number ? reported : config->number;
    }
    range_cluster_deinit(&cluster);
}
