/* Decides how many groups the cluster has: rule 6 of plan.h. */
#include "cluster/placement/plan_internal.h"

#include "base/assert.h"
#include "base/min_max.h"

enum {
    SHARDS_PER_GROUP_MIN = 4, /* lets the balancer even out the groups */
    LARGE_WEIGHT = 8,         /* from this sum on, using all machines matters more */
    SURPLUS_PERCENT_MAX = 5,
    GROUPS_RESERVE = 24, /* a config also lists groups that have left */
};

static uint32_t total_weight(const struct round *round, bool with_dead)
{
    uint32_t sum = 0;
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        const struct node_state *node = &round->nodes[i];
        if (node->is_usable || (with_dead && node->node->mode != TOPOLOGY_REMOVING)) {
            sum += node->weight;
        }
    }
    return (uint32_t)min_of(sum, GROUPS_MAX - GROUPS_RESERVE);
}

static uint32_t groups_wanted(const struct round *round)
{
    const struct cluster_view *view = round->view;
    uint32_t weight = total_weight(round, false);
    uint64_t wanted =
        min_of(weight, (view->shard_count + view->range_count) / SHARDS_PER_GROUP_MIN);
    uint32_t half = (view->shard_count + 1) / 2;
    if (weight >= LARGE_WEIGHT && weight >= half) {
        wanted = max_of(wanted, weight >= view->shard_count ? view->shard_count : half);
    }
    return (uint32_t)max_of(wanted, 1);
}

/* It has no steps, so the removal of one node retires only that node's share of the groups. */
static uint32_t groups_kept(const struct round *round)
{
    const struct cluster_view *view = round->view;
    uint32_t weight = total_weight(round, true);
    uint32_t shards = view->shard_count + view->range_count;
    uint32_t most = weight >= LARGE_WEIGHT ? shards : shards / SHARDS_PER_GROUP_MIN;
    return (uint32_t)max_of(min_of(weight, most), 1);
}

static bool stays(const struct group_state *group)
{
    return group->view->id != 0 && !group->is_retiring && group->view->is_joined &&
           !group->view->is_leaving;
}

static void retire(struct round *round, const struct group_view *group)
{
    size_t count = 0;
    const struct topology_replica *replicas = topology_group(round->topology, group->id, &count);
    for (size_t i = 0; i < count; i++) {
        struct node_state *node = plan__node_of(round, group->id, replicas[i].id);
        node->replicas -= node->replicas > 0;
        node->leaders -= node->leaders > 0 && replicas[i].id == group->leader_id;
    }
    plan__start_job(round, (struct topology_job){
                               .kind = JOB_RETIRE, .reason = JOB_CAPACITY, .group_id = group->id});
}

/* The group with the most replicas that would have to move anyway. */
static const struct group_view *choose_to_retire(const struct round *round)
{
    const struct group_view *best = NULL;
    uint32_t best_count = 0;
    for (size_t i = 0; i < round->view->group_count; i++) {
        const struct group_state *group = &round->groups[i];
        if (!stays(group) || group->is_busy || group->is_transferring ||
            group->view->leader_id == 0) {
            continue;
        }
        const struct node_set nodes = plan__nodes_of(round, group->view, 0);
        uint32_t count = 0;
        for (uint32_t k = 0; k < nodes.count; k++) {
            count += !nodes.items[k]->is_usable;
        }
        if (count >= best_count) {
            best = group->view;
            best_count = count;
        }
    }
    return best;
}

void plan__retire_groups(struct round *round)
{
    uint32_t count = 0;
    bool all_lead = true;
    for (size_t i = 0; i < round->view->group_count; i++) {
        const struct group_state *group = &round->groups[i];
        count += stays(group);
        all_lead = all_lead && (!stays(group) || group->view->leader_id != 0);
        if (group->view->id != 0 && group->is_managed && !stays(group) && !group->is_retiring &&
            !group->is_creating) {
            retire(round, group->view); /* the operator ran `shardctl leave` */
        }
    }
    /* Shards must not be sent to a group that has lost its quorum. */
    if (round->has_foreign_data || round->holds_repairs || !all_lead) {
        return;
    }
    /* A removed node is often replaced soon, and its group would be retired and created again. */
    uint32_t wanted = groups_kept(round);
    if (count <= wanted + wanted * SURPLUS_PERCENT_MAX / 100) {
        return;
    }
    for (; count > wanted && plan__may_start_job(round); count--) {
        const struct group_view *group = choose_to_retire(round);
        if (group == NULL) {
            return;
        }
        retire(round, group);
    }
}

static bool create_group(struct round *round)
{
    struct topology *topology = round->topology;
    const struct group_view group = {.id = topology->last_group_id + 1};
    struct node_set nodes = {0};
    while (nodes.count < plan__voters_wanted(round, group.id)) {
        struct node_state *node = plan__choose_node(round, &group, &nodes, NULL);
        if (node == NULL || !node->accepts || !plan__has_port(round, node)) {
            return false;
        }
        nodes.items[nodes.count++] = node;
    }
    ASSERT(nodes.count > 0);
    topology->last_group_id = group.id;
    for (uint32_t i = 0; i < nodes.count; i++) {
        (void)plan__assign(round, group.id, nodes.items[i]);
    }
    nodes.items[0]->leaders++; /* the lowest ID bootstraps the group, and leads first */
    plan__start_job(round, (struct topology_job){
                               .kind = JOB_CREATE, .reason = JOB_CAPACITY, .group_id = group.id});
    return true;
}

/* Nodes that start together are used together, so that their groups are placed once. */
static bool nodes_have_arrived(struct round *round, bool is_first)
{
    const struct topology_settings *settings = &round->topology->settings;
    uint32_t up = 0;
    uint32_t fresh = 0;
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        const struct node_state *node = &round->nodes[i];
        up += node->accepts;
        fresh += node->accepts && node->view->up_ms < PLAN_STABLE_MS;
    }
    /* Otherwise the first writes would have fewer copies than the operator expects. */
    uint32_t needed =
        settings->initial_nodes < settings->replicas ? settings->initial_nodes : settings->replicas;
    if (is_first && up < needed) {
        plan__wait(round, "%u of the %u nodes needed for the first group %s joined", up, needed,
                   up == 1 ? "has" : "have");
        return false;
    }
    return fresh == 0 || (is_first && up >= settings->initial_nodes);
}

void plan__create_groups(struct round *round)
{
    const struct topology *topology = round->topology;
    const struct group_state *controllers = plan__group(round, 0);
    uint32_t count = 0;
    if (controllers == NULL || round->view->shard_count == 0 ||
        (!controllers->is_managed && !topology->settings.adopts)) {
        return;
    }
    for (size_t i = 0; i < round->view->group_count; i++) {
        const struct group_state *group = &round->groups[i];
        count += stays(group) || group->is_creating;
    }
    uint32_t wanted = groups_wanted(round);
    /* Missing nodes are reported even during a repair, because the operator must start them. */
    if (count >= wanted || !nodes_have_arrived(round, count == 0) || round->is_repairing) {
        return;
    }
    while (count < wanted && plan__may_start_job(round) && create_group(round)) {
        count++;
    }
    if (count == 0) {
        plan__wait(round, "too few nodes are up and have the memory and disk space for a group");
    }
}
