/* Evaluates the statuses that the observer has collected. See observer.h. */
#include "shardctrler/placement/observer_internal.h"

#include "base/clock.h"
#include "cluster/policy/range_plan.h"

#define GOAL_NS         NS_PER_S
#define STATUS_FRESH_NS (6 * NS_PER_S)
#define SAMPLE_NS       (2 * NS_PER_S)

/* ---- answers ---- */

/* A deposed leader may still answer as one, but only with a lower term. */
void observer__choose_leader(struct watched_group *group, uint64_t now_ns)
{
    const struct msg_status_response *leader = NULL;
    uint64_t polled_ns = 0;
    for (size_t i = 0; i < group->replicas.count; i++) {
        const struct watched_replica *replica = &group->replicas.items[i];
        const struct msg_status_response *status = replica->poll.status;
        if (status != NULL && now_ns - replica->poll.status_ns < STATUS_FRESH_NS &&
            strcmp(status->role, "leader") == 0 &&
            (status->term >= group->term || status->foundation != group->term_instance_id)) {
            leader = status;
            polled_ns = replica->poll.status_ns;
            group->term = status->term;
            group->term_instance_id = status->foundation;
        }
    }
    group->leader_id = leader != NULL ? leader->replica_id : 0;
    if (leader == NULL) {
        return;
    }
    group->led_ns = now_ns;
    /* Under load, no follower has applied the commit index of the same poll. */
    if (polled_ns >= group->goal_ns + GOAL_NS) {
        group->goal_index = group->goal_ns != 0 ? group->next_goal_index : leader->commit;
        group->next_goal_index = leader->commit;
        group->goal_ns = polled_ns;
    }
}

/* ---- views ---- */

static const struct watched_replica *leader_of(const struct watched_group *group)
{
    const struct watched_replica *leader = observer__find_replica(group, group->leader_id);
    return leader != NULL && leader->poll.status != NULL ? leader : NULL;
}

/* For how long a condition has held. */
static uint64_t track_ms(bool holds, uint64_t *since_ns, uint64_t now_ns)
{
    if (!holds || *since_ns == 0) {
        *since_ns = holds ? now_ns : 0;
    }
    return holds ? (now_ns - *since_ns) / NS_PER_MS : 0;
}

static bool has_follower(const struct watched_group *group, uint64_t id)
{
    for (size_t i = 0; i < group->replicas.count; i++) {
        const struct msg_status_response *status = group->replicas.items[i].poll.status;
        if (status != NULL && status->leader_id == id && status->term >= group->term) {
            return true;
        }
    }
    return false;
}

/* Migrations interrupt one shard after another, so the time is that of a single shard. */
static void track_unserved(struct watched_group *group, const struct config *config,
                           uint64_t now_ns)
{
    const struct watched_replica *leader = leader_of(group);
    bool is_served[SHARD_COUNT_MAX] = {0};
    for (uint32_t i = 0; leader != NULL && i < leader->poll.status->shard_count; i++) {
        const struct msg_shard_status *shard = &leader->poll.status->shards[i];
        is_served[shard->shard % SHARD_COUNT_MAX] =
            shard->state == SHARD_SERVING && (shard->delays & MSG_DELAY_SUSPECT) == 0;
    }
    uint32_t shard = group->unserved_shard;
    for (uint32_t i = 0; leader != NULL && group->id != 0 && i < config->shard_count;
         i++, shard++) {
        shard = shard < config->shard_count ? shard : 0;
        if (config->owners[shard] == group->id && !is_served[shard] &&
            !key_interval_is_empty(shard_map_keys(config->map, shard))) {
            bool continues = i == 0 && group->unserved_since_ns != 0;
            group->unserved_since_ns = continues ? group->unserved_since_ns : now_ns;
            group->unserved_shard = shard;
            return;
        }
    }
    group->unserved_since_ns = 0;
}

static void view_member(const struct watched_group *group, const struct config_group *listed,
                        struct watched_replica *replica, uint64_t now_ns, struct member_view *out)
{
    const struct watched_replica *leader = leader_of(group);
    *out = (struct member_view){.id = replica->id, .responds = replica->poll.status != NULL};
    for (uint32_t i = 0; listed != NULL && !listed->departed && i < listed->replica_count; i++) {
        out->is_listed |= listed->replicas[i].id == replica->id;
    }
    for (uint32_t i = 0; leader != NULL && i < leader->poll.status->member_count; i++) {
        const struct msg_member *member = &leader->poll.status->members[i];
        if (member->id == replica->id) {
            out->is_member = true;
            out->is_learner = member->learner;
            out->is_active = member->active;
            out->caught_up = member->active && member->match > 0 && out->responds &&
                             replica->poll.status->foundation != 0 &&
                             replica->poll.status->applied >= group->goal_index;
            memcpy(out->address, member->address, sizeof(out->address));
        }
    }
    bool has_failed = leader != NULL && (out->is_member ? !out->is_active : !out->responds);
    bool is_alive = leader != NULL ? out->is_active : has_follower(group, replica->id);
    /* The port of a new replica that has not started refuses connections at once. */
    bool is_new = leader != NULL && !out->is_member;
    bool is_blocked = (replica->poll.error == ERR_TIMEOUT && (is_alive || is_new)) ||
                      (replica->poll.error == ERR_UNAVAILABLE && is_alive);
    bool lags = out->is_active && !out->is_learner && out->responds && !out->caught_up;
    out->failed_ms = track_ms(has_failed, &replica->failed_since_ns, now_ns);
    out->unreachable_ms = track_ms(is_blocked, &replica->unreachable_since_ns, now_ns);
    out->lagging_ms = track_ms(lags, &replica->lagging_since_ns, now_ns);
}

static void view_group(struct watched_group *group, const struct config *config, uint64_t now_ns,
                       struct group_view *out)
{
    const struct config_group *listed = config_find_group(config, group->id);
    const struct watched_replica *leader = leader_of(group);
    out->id = group->id;
    out->leader_id = leader != NULL ? leader->id : 0;
    out->members_committed = leader != NULL && leader->poll.status->members_committed &&
                             group->action == NULL && leader->poll.status_ns >= group->acted_ns &&
                             group->replicas.count <= GROUP_REPLICAS_MAX;
    out->is_joined = group->id == 0 || (listed != NULL && !listed->departed);
    out->is_leaving = out->is_joined && listed != NULL && listed->leaving;
    out->is_released = false;
    out->is_migrating = false;
    out->bytes = 0;
    for (size_t i = 0; i < group->sizes.count; i++) {
        out->bytes += group->sizes.items[i].bytes;
    }
    for (uint32_t i = 0; leader != NULL && i < leader->poll.status->shard_count; i++) {
        const struct msg_shard_status *shard = &leader->poll.status->shards[i];
        bool moves = shard->state != SHARD_SERVING || shard->peer_group != 0;
        out->is_migrating |=
            !out->is_joined || (moves && !shard_map_is_range(config->map, shard->shard));
    }
    if (out->is_joined || group->departed_in == 0 || config->map->prefix_count == 0) {
        group->departed_in = out->is_joined ? 0 : config->number;
    }
    track_unserved(group, config, now_ns);
    out->member_count = 0;
    for (size_t i = 0; i < group->replicas.count && i < GROUP_REPLICAS_MAX; i++) {
        view_member(group, listed, &group->replicas.items[i], now_ns,
                    &out->members[out->member_count++]);
    }
}

static struct group_view *view_of(const struct observer *observer, uint64_t id)
{
    const struct watched_group *group = observer__find_group(observer, id);
    return group != NULL ? &observer->views.items[group - observer->groups.items] : NULL;
}

/* A group that is behind in the configs may still have to fetch shards from one that has left.
 * It need not have the newest config, because splits may create new ones all the time. */
static bool is_released(const struct observer *observer, const struct config *config, uint64_t id)
{
    uint64_t departed_in = observer__find_group(observer, id)->departed_in;
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        if (config->owners[shard] == 0 && config->sources[shard] == id) {
            return false;
        }
    }
    for (size_t i = 0; i < observer->groups.count; i++) {
        const struct watched_replica *leader = leader_of(&observer->groups.items[i]);
        const struct group_view *view = &observer->views.items[i];
        if (view->id != 0 && view->is_joined &&
            (leader == NULL || leader->poll.status->config_number < departed_in)) {
            return false;
        }
        for (uint32_t k = 0; leader != NULL && k < leader->poll.status->shard_count; k++) {
            if (leader->poll.status->shards[k].peer_group == id) {
                return false;
            }
        }
    }
    return true;
}

void observer__build_views(struct observer *observer, const struct config *config, uint64_t now_ns)
{
    ARRAY_RESIZE(&observer->views, observer->groups.count);
    for (size_t i = 0; i < observer->groups.count; i++) {
        view_group(&observer->groups.items[i], config, now_ns, &observer->views.items[i]);
    }
    for (uint32_t i = 0; i < config->job_count; i++) {
        const uint64_t ids[] = {config->jobs[i].to, config->owners[config->jobs[i].shard]};
        for (size_t k = 0; k < 2 && !range_job_is_routine(config, &config->jobs[i]); k++) {
            struct group_view *view = view_of(observer, ids[k]);
            if (view != NULL) {
                view->is_migrating = true;
            }
        }
    }
    for (size_t i = 0; i < observer->views.count; i++) {
        struct group_view *view = &observer->views.items[i];
        view->is_released = !view->is_joined && is_released(observer, config, view->id);
    }
}

/* ---- for the report ---- */

void observer__sample(struct observer *observer, uint64_t now_ns, uint64_t now_ms)
{
    if (now_ns + 10 * NS_PER_MS < observer->sample_due_ns) {
        return;
    }
    traffic_history_begin(&observer->traffic, now_ms);
    for (size_t i = 0; i < observer->groups.count; i++) {
        const struct watched_group *group = &observer->groups.items[i];
        for (size_t k = 0; k < group->replicas.count; k++) {
            const struct watched_replica *replica = &group->replicas.items[k];
            if (replica->poll.status != NULL) {
                traffic_history_add(&observer->traffic, &replica->traffic);
            }
        }
    }
    observer->sample_due_ns = now_ns + SAMPLE_NS;
}

const struct traffic_history *observer_traffic(const struct observer *observer)
{
    return &observer->traffic;
}

const struct msg_status_response *observer_status(const struct observer *observer,
                                                  uint64_t group_id, uint64_t replica_id)
{
    const struct watched_replica *replica =
        observer__find_replica(observer__find_group(observer, group_id), replica_id);
    return replica != NULL ? replica->poll.status : NULL;
}

const char *observer_address(const struct observer *observer, uint64_t group_id,
                             uint64_t replica_id)
{
    const struct watched_replica *replica =
        observer__find_replica(observer__find_group(observer, group_id), replica_id);
    return replica != NULL ? replica->poll.address : "";
}

struct msg_shard_status observer_shard(const struct observer *observer, uint64_t group_id,
                                       uint32_t shard)
{
    const struct watched_group *group = observer__find_group(observer, group_id);
    for (size_t i = 0; group != NULL && i < group->sizes.count; i++) {
        if (group->sizes.items[i].shard == shard) {
            return group->sizes.items[i];
        }
    }
    return (struct msg_shard_status){0};
}

uint64_t observer_unserved_ms(const struct observer *observer, uint64_t group_id, uint32_t *shard)
{
    const struct watched_group *group = observer__find_group(observer, group_id);
    const struct watched_replica *leader = group != NULL ? leader_of(group) : NULL;
    if (leader == NULL || group->unserved_since_ns == 0 ||
        leader->poll.status_ns < group->unserved_since_ns) {
        return 0;
    }
    *shard = group->unserved_shard;
    return (leader->poll.status_ns - group->unserved_since_ns) / NS_PER_MS;
}

uint64_t observer_keys(const struct observer *observer, uint64_t group_id)
{
    const struct watched_group *group = observer__find_group(observer, group_id);
    uint64_t keys = 0;
    for (size_t i = 0; group != NULL && i < group->sizes.count; i++) {
        keys += group->sizes.items[i].keys;
    }
    return keys;
}
