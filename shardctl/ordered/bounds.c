/* `ordered split` and `ordered merge`: ask the owner whether its shards are ready, and send the step. */
#include "shardctl/ordered/ordered_internal.h"

#include "shardctl/view.h"

#include <inttypes.h>

#define ASK_NS (2 * NS_PER_S)

/* A group's answers. Each replica reports committed state, so the most recent one serves. */
struct owner {
    struct view_replica replicas[GROUP_REPLICAS_MAX];
    const struct msg_status_response *status; /* NULL: none answered */
};

static void owner_ask(struct ctl *ctl, const struct config *config, uint32_t shard, unsigned what,
                      struct owner *out)
{
    const struct config_group *group = config_find_group(config, config->owners[shard]);
    uint32_t count = group != NULL ? group->replica_count : 0;
    *out = (struct owner){0};
    for (uint32_t i = 0; i < count; i++) {
        (void)snprintf(out->replicas[i].address, ADDRESS_BYTES_MAX, "%s",
                       group->replicas[i].address);
    }
    view_ask(ctl, ASK_NS, what, out->replicas, count);
    for (uint32_t i = 0; i < count; i++) {
        const struct msg_status_response *status = out->replicas[i].status;
        if (out->replicas[i].error == 0 && status->group_id == group->id &&
            (group->foundation == 0 || status->foundation == group->foundation) &&
            (out->status == NULL || status->applied > out->status->applied)) {
            out->status = status;
        }
    }
}

static void owner_deinit(struct owner *owner)
{
    for (size_t i = 0; i < GROUP_REPLICAS_MAX; i++) {
        view_replica_deinit(&owner->replicas[i]);
    }
}

/* NULL, with run->waits_for: the shard is not ready. */
static const struct msg_shard_status *find_ready(struct ordered_run *run,
                                                 const struct config *config,
                                                 const struct owner *owner, uint32_t shard)
{
    bool is_moving = config_find_job(config, shard) != NULL;
    for (uint32_t i = 0; !is_moving && owner->status != NULL && i < owner->status->shard_count;
         i++) {
        if (owner->status->shards[i].shard == shard && owner->status->shards[i].transferable) {
            return &owner->status->shards[i];
        }
    }
    (void)snprintf(run->waits_for, sizeof(run->waits_for), "shard %u %s", shard,
                   is_moving               ? "is migrating"
                   : owner->status == NULL ? "has no group that answers"
                                           : "has not finished a split, merge or migration");
    return NULL;
}

static int send_step(struct ordered_run *run, const struct config *config,
                     const struct owner *owner, struct range_step step)
{
    /* The step depends on both, so the shards must not have changed since the older one. */
    uint64_t reported = owner->status->config_number;
    step.reported_config = reported < config->number ? reported : config->number;
    int code = ordered__send(
        run, &(struct msg_change_ranges_request){
                 .action = RANGE_ACTION_STEPS, .manual = true, .step_count = 1, .steps = {step}});
    run->changed |= code == CTL_DONE;
    return code;
}

static int refuse_hashed(const struct ordered_run *run)
{
    return ctl_fail(run->ctl, CTL_NOT_FOUND,
                    "the key is not in an ordered prefix; see 'shardctl ordered list'");
}

static uint32_t find_spare(const struct config *config, const struct msg_status_response *status)
{
    for (uint32_t i = 0; i < status->shard_count; i++) {
        uint32_t shard = status->shards[i].shard;
        if (status->shards[i].transferable && shard < config->shard_count &&
            config->owners[shard] == status->group_id && config_find_job(config, shard) == NULL &&
            key_interval_is_empty(shard_map_keys(config->map, shard))) {
            return shard;
        }
    }
    return RANGE_NEW_SHARD;
}

int ordered__try_split(struct ordered_run *run, const struct msg_query_response *state)
{
    const struct config *config = state->config;
    uint32_t shard = shard_map_find(config->map, run->key);
    if (!shard_map_is_range(config->map, shard)) {
        return refuse_hashed(run);
    }
    if (bytes_equal(shard_map_keys(config->map, shard).start, run->key)) {
        return CTL_DONE;
    }
    struct owner owner;
    int code = ORDERED_AGAIN;
    owner_ask(run->ctl, config, shard, VIEW_PLAIN, &owner);
    if (find_ready(run, config, &owner, shard) != NULL) {
        code = send_step(run, config, &owner,
                         (struct range_step){.kind = RANGE_STEP_SPLIT,
                                             .shard = shard,
                                             .to = find_spare(config, owner.status),
                                             .key = run->key,
                                             .why = CONFIG_JOB_MOVE});
    }
    owner_deinit(&owner);
    return code;
}

/* Migrates the smaller of two neighbors to the other's group. */
static int bring_together(struct ordered_run *run, const struct config *config,
                          const uint32_t pair[2])
{
    struct owner owners[2];
    const struct msg_shard_status *shards[2];
    bool is_moving =
        config_find_job(config, pair[0]) != NULL || config_find_job(config, pair[1]) != NULL;
    for (size_t i = 0; i < 2; i++) {
        owner_ask(run->ctl, config, pair[i], is_moving ? VIEW_PLAIN : VIEW_SIZES, &owners[i]);
        shards[i] = find_ready(run, config, &owners[i], pair[i]);
    }
    int code = ORDERED_AGAIN;
    if (shards[0] != NULL && shards[1] != NULL) {
        size_t smaller = shards[0]->bytes < shards[1]->bytes ? 0 : 1;
        code = send_step(run, config, &owners[smaller],
                         (struct range_step){.kind = RANGE_STEP_MOVE,
                                             .shard = pair[smaller],
                                             .group = config->owners[pair[1 - smaller]],
                                             .why = CONFIG_JOB_MERGE});
    }
    if (code == CTL_DONE) {
        (void)snprintf(run->waits_for, sizeof(run->waits_for), "a range is migrating");
        code = ORDERED_AGAIN;
    }
    owner_deinit(&owners[0]);
    owner_deinit(&owners[1]);
    return code;
}

static int check_clocks(const struct ordered_run *run, const struct msg_shard_status *a,
                        const struct msg_shard_status *b)
{
    uint64_t difference_ms = a->ttl_clock_ms > b->ttl_clock_ms ? a->ttl_clock_ms - b->ttl_clock_ms
                                                               : b->ttl_clock_ms - a->ttl_clock_ms;
    if (run->is_confirmed || a->ttl_clock_ms == 0 || b->ttl_clock_ms == 0 ||
        difference_ms <= RANGE_CLOCK_GAP_MS_MAX) {
        return CTL_DONE;
    }
    return ctl_usage(run->ctl,
                     "the TTL clocks of these ranges differ by %" PRIu64
                     " ms. If both have many keys with TTLs, a merge stalls writes, or keys expire "
                     "that much later; add --yes to merge anyway",
                     difference_ms);
}

static int merge_pair(struct ordered_run *run, const struct config *config, const uint32_t pair[2])
{
    struct owner owner;
    owner_ask(run->ctl, config, pair[0], VIEW_PLAIN, &owner);
    const struct msg_shard_status *lower = find_ready(run, config, &owner, pair[0]);
    const struct msg_shard_status *upper = find_ready(run, config, &owner, pair[1]);
    int code = lower != NULL && upper != NULL ? check_clocks(run, lower, upper) : ORDERED_AGAIN;
    if (code == CTL_DONE) {
        code = send_step(
            run, config, &owner,
            (struct range_step){
                .kind = RANGE_STEP_MERGE, .shard = pair[1], .to = pair[0], .why = CONFIG_JOB_MOVE});
    }
    owner_deinit(&owner);
    return code;
}

int ordered__try_merge(struct ordered_run *run, const struct msg_query_response *state)
{
    const struct config *config = state->config;
    const struct shard_map *map = config->map;
    struct key_interval keys = shard_map_keys(map, shard_map_find(map, run->key));
    const struct shard_range *prefix = shard_map_prefix(map, keys);
    if (prefix == NULL) {
        return refuse_hashed(run);
    }
    if (key_interval_equal(keys, prefix->keys)) {
        return CTL_DONE;
    }
    if (run->merge_bound.size == 0) {
        buf_append_bytes(&run->merge_bound,
                         bytes_equal(keys.start, prefix->keys.start) ? keys.end : keys.start);
    }
    keys = shard_map_keys(map, shard_map_find(map, buf_view(&run->merge_bound)));
    if (!bytes_equal(keys.start, buf_view(&run->merge_bound))) {
        return CTL_DONE; /* the controllers merged them first */
    }
    uint32_t position = 0;
    (void)shard_map_overlap(map, keys, &position);
    const uint32_t *pair = &map->order[position - 1];
    return config->owners[pair[0]] == config->owners[pair[1]] ? merge_pair(run, config, pair)
                                                              : bring_together(run, config, pair);
}
