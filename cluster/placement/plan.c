/* A planning round: the state of the nodes, and the order of the phases. See plan.h. */
#include "cluster/placement/plan_internal.h"

#include "base/assert.h"
#include "base/mutant.h"

#include <stdarg.h>
#include <stdio.h>

enum { CONTROLLERS_MIN = 3 };

/* ---- lookups ---- */

static int compare_group_id(const void *id, const void *group)
{
    uint64_t a = *(const uint64_t *)id;
    uint64_t b = ((const struct group_view *)group)->id;
    return (a > b) - (a < b);
}

const struct group_view *cluster_view_group(const struct cluster_view *view, uint64_t id)
{
    return view->group_count == 0 ? NULL
                                  : bsearch(&id, view->groups, view->group_count,
                                            sizeof(*view->groups), compare_group_id);
}

const struct member_view *group_view_member(const struct group_view *group, uint64_t id)
{
    for (uint32_t i = 0; i < group->member_count; i++) {
        if (group->members[i].id == id) {
            return &group->members[i];
        }
    }
    return NULL;
}

struct node_state *plan__node_of(const struct round *round, uint64_t group_id, uint64_t replica_id)
{
    const struct topology *topology = round->topology;
    const struct topology_replica *replica = topology_find_replica(topology, group_id, replica_id);
    if (replica == NULL) {
        return NULL;
    }
    return &round->nodes[topology_find_node(topology, replica->node_id) - topology->nodes.items];
}

struct group_state *plan__group(const struct round *round, uint64_t id)
{
    const struct group_view *group = cluster_view_group(round->view, id);
    return group != NULL ? &round->groups[group - round->view->groups] : NULL;
}

void plan__wait(struct round *round, const char *format, ...)
{
    if (round->plan->waiting[0] == '\0') {
        va_list arguments;
        va_start(arguments, format);
        (void)vsnprintf(round->plan->waiting, sizeof(round->plan->waiting), format, arguments);
        va_end(arguments);
    }
}

/* The time may come from a former leader, whose clock was ahead. */
uint64_t plan__elapsed_ms(const struct round *round, uint64_t since_ms)
{
    return round->view->now_ms > since_ms ? round->view->now_ms - since_ms : 0;
}

static uint32_t count_staying(const struct topology *topology)
{
    uint32_t count = 0;
    for (size_t i = 0; i < topology->nodes.count; i++) {
        count += topology->nodes.items[i].mode != TOPOLOGY_REMOVING;
    }
    return count;
}

static uint32_t voters_wanted(const struct topology *topology, uint64_t group_id, uint32_t nodes)
{
    uint32_t wanted = topology->settings.replicas;
    if (group_id == 0 && wanted < CONTROLLERS_MIN) {
        wanted = CONTROLLERS_MIN;
    }
    return nodes == 0 ? 1 : wanted < nodes ? wanted : nodes;
}

uint32_t plan_voters_wanted(const struct topology *topology, uint64_t group_id)
{
    return voters_wanted(topology, group_id, count_staying(topology));
}

uint32_t plan__voters_wanted(const struct round *round, uint64_t group_id)
{
    return voters_wanted(round->topology, group_id, round->staying_count);
}

/* ---- nodes ---- */

static int compare_zones(const void *a, const void *b)
{
    return strcmp((*(struct node_state *const *)a)->node->zone,
                  (*(struct node_state *const *)b)->node->zone);
}

static void index_zones(struct round *round)
{
    size_t count = round->topology->nodes.count;
    struct node_state **sorted = mem_calloc(count + 1, sizeof(struct node_state *));
    for (size_t i = 0; i < count; i++) {
        sorted[i] = &round->nodes[i];
    }
    qsort(sorted, count, sizeof(struct node_state *), compare_zones);
    for (size_t i = 0; i < count; i++) {
        round->zone_count += i == 0 || compare_zones(&sorted[i - 1], &sorted[i]) != 0;
        sorted[i]->zone = round->zone_count - 1;
    }
    free(sorted);
}

static bool is_silent(const struct node_state *state)
{
    return state->view->silent_ms >= PLAN_SILENT_MS;
}

/* A node whose disk was replaced returns under a new ID, and supersedes its former self. If the old
 * disk returns, such as after a failed mount, the two change places again. */
static void remove_if_superseded(struct round *round, struct node_state *state)
{
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        if (round->nodes[i].is_up && !state->node->is_displaced &&
            !round->nodes[i].node->is_displaced &&
            strcmp(round->nodes[i].node->address, state->node->address) == 0) {
            struct topology_node *successor = round->nodes[i].node;
            if (successor->mode == TOPOLOGY_REMOVING) {
                successor->mode = TOPOLOGY_ACTIVE;
            }
            state->node->mode = TOPOLOGY_REMOVING;
            round->plan->changed = true;
            return;
        }
    }
}

static void detect_mass_failure(struct round *round)
{
    struct tally {
        uint32_t all;
        uint32_t silent;
    } total = {0};
    struct tally *zones = mem_calloc(round->zone_count + 1, sizeof(*zones));
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        const struct node_state *state = &round->nodes[i];
        if (!state->node->dead && state->node->mode != TOPOLOGY_REMOVING) {
            total.all++;
            total.silent += is_silent(state);
            zones[state->zone].all++;
            zones[state->zone].silent += is_silent(state);
        }
    }
    bool is_mass = total.silent >= 2 && total.silent * 4 > total.all;
    for (uint32_t i = 0; i < round->zone_count; i++) {
        is_mass = is_mass || (zones[i].all >= 2 && zones[i].silent == zones[i].all);
    }
    free(zones);
    if (is_mass && !MUTANT(placement_repairs_a_mass_failure)) {
        round->holds_repairs = true;
        round->plan->mass_failure_ms = round->view->now_ms;
        plan__wait(round,
                   "%u of %u nodes are silent at once, which suggests a network or zone outage, so "
                   "repairs wait; if a machine is lost, run 'shardctl node remove NAME'",
                   total.silent, total.all);
    }
}

static void update_death(struct round *round, struct node_state *state)
{
    uint64_t after_ms = round->topology->settings.repair_after_ms;
    uint64_t mass_failure_ms = round->plan->mass_failure_ms;
    bool dead = state->node->dead && !state->is_up;
    if (is_silent(state) && !dead) {
        dead = state->node->mode == TOPOLOGY_REMOVING ||
               (state->view->silent_ms >= after_ms &&
                (mass_failure_ms == 0 || plan__elapsed_ms(round, mass_failure_ms) >= after_ms));
    }
    round->plan->changed |= dead != state->node->dead;
    state->node->dead = dead;
    state->is_usable = !dead && state->node->mode != TOPOLOGY_REMOVING;
    state->accepts = state->is_up && state->node->mode == TOPOLOGY_ACTIVE;
}

static void assess_nodes(struct round *round)
{
    struct topology *topology = round->topology;
    for (size_t i = 0; i < topology->nodes.count; i++) {
        round->nodes[i] = (struct node_state){
            .node = &topology->nodes.items[i],
            .view = &round->view->nodes[i],
            .weight = topology_node_weight(&topology->nodes.items[i], topology->settings.replicas),
            .is_up = node_view_is_up(&round->view->nodes[i]),
        };
    }
    index_zones(round);
    for (size_t i = 0; i < topology->nodes.count; i++) {
        if (is_silent(&round->nodes[i]) && round->nodes[i].node->mode != TOPOLOGY_REMOVING) {
            remove_if_superseded(round, &round->nodes[i]);
        }
    }
    detect_mass_failure(round);
    for (size_t i = 0; i < topology->nodes.count; i++) {
        update_death(round, &round->nodes[i]);
    }
    round->staying_count = count_staying(topology);
}

static void mark_avoided(struct round *round)
{
    struct plan *plan = round->plan;
    for (size_t i = plan->failures.count; i-- > 0;) {
        const struct plan_failure *failure = &plan->failures.items[i];
        const struct topology_node *node = topology_find_node(round->topology, failure->node_id);
        if (node == NULL || plan__elapsed_ms(round, failure->time_ms) >= PLAN_AVOID_MS) {
            ARRAY_REMOVE(&plan->failures, i);
        } else {
            round->nodes[node - round->topology->nodes.items].is_avoided = true;
        }
    }
}

/* Last in a round, because it moves the nodes that the round's state points to. */
static void forget_removed_nodes(struct round *round)
{
    enum { FORGET_AFTER_MS = 10000 };
    struct topology *topology = round->topology;
    for (size_t i = topology->nodes.count; i-- > 0;) {
        const struct topology_node *node = &topology->nodes.items[i];
        const struct node_state *state = &round->nodes[i];
        bool is_empty = node->mode == TOPOLOGY_REMOVING && (node->dead || state->is_up);
        for (size_t k = 0; is_empty && k < topology->replicas.count; k++) {
            is_empty = topology->replicas.items[k].node_id != node->id;
        }
        /* A forgotten node never deletes its data, so a few missed heartbeats are not enough. */
        bool is_gone = node->dead && state->view->silent_ms >= FORGET_AFTER_MS;
        if (is_empty && !is_gone && (!state->view->heard || state->view->stored_ports != 0)) {
            plan__wait(round,
                       node->dead ? "node %s will be removed in a few seconds if it stays silent"
                                  : "node %s keeps its old replicas until their groups are "
                                    "healthy; to remove it without deleting them, stop it",
                       node->address);
        } else if (is_empty) {
            topology_remove_node(topology, i);
            round->plan->changed = true;
        }
    }
}

/* ---- groups ---- */

bool plan__majority_is_dead(const struct round *round, const struct group_view *group)
{
    const struct node_set nodes = plan__nodes_of(round, group, 0);
    uint32_t dead = 0;
    for (uint32_t i = 0; i < nodes.count; i++) {
        dead += nodes.items[i]->node->dead;
    }
    return dead > 0 && dead * 2 >= nodes.count;
}

static bool has_job(const struct topology *topology, uint64_t group_id)
{
    for (size_t i = 0; i < topology->jobs.count; i++) {
        if (topology->jobs.items[i].group_id == group_id) {
            return true;
        }
    }
    return false;
}

/* Follows changes that the operator made with `shardctl member` or `recover`. */
static void follow_membership(struct round *round, const struct group_view *group)
{
    struct topology *topology = round->topology;
    if (group->id > topology->last_group_id) {
        topology->last_group_id = group->id;
        round->plan->changed = true;
    }
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct member_view *member = &group->members[i];
        if (member->id > topology->last_replica_id && member->id < INT64_MAX / 2) {
            topology->last_replica_id = member->id;
            round->plan->changed = true;
        }
        if (group->leader_id != 0 && group->members_committed && !member->is_member &&
            !member->is_listed && topology_find_replica(topology, group->id, member->id) != NULL &&
            !has_job(topology, group->id)) {
            topology_remove_replica(topology, group->id, member->id);
            round->plan->changed = true;
        }
    }
}

static void assess_group(struct round *round, struct group_state *state)
{
    const struct group_view *group = state->view;
    size_t count = 0;
    const struct topology_replica *replicas = topology_group(round->topology, group->id, &count);
    for (uint32_t i = 0; i < group->member_count; i++) {
        state->nodes[i] = plan__node_of(round, group->id, group->members[i].id);
    }
    state->is_managed = count > 0;
    state->is_lost = group->leader_id == 0 && plan__majority_is_dead(round, group);
    if (group->id == 0 || state->is_retiring) {
        return;
    }
    round->has_foreign_data |= count == 0 && group->is_joined;
    for (uint32_t i = 0; i < group->member_count; i++) {
        round->has_foreign_data |= group->members[i].is_member && state->nodes[i] == NULL;
    }
    for (size_t i = 0; i < count; i++) {
        struct node_state *node = plan__node_of(round, group->id, replicas[i].id);
        node->replicas++;
        node->leaders += replicas[i].id == group->leader_id;
    }
}

static void count_load(struct round *round)
{
    const struct topology *topology = round->topology;
    for (size_t i = 0; i < topology->jobs.count; i++) {
        struct group_state *group = plan__group(round, topology->jobs.items[i].group_id);
        if (topology->jobs.items[i].kind == JOB_RETIRE) {
            ASSERT(group != NULL); /* or the job would have been canceled */
            group->is_retiring = true;
        }
    }
    for (size_t i = 0; i < round->view->group_count; i++) {
        assess_group(round, &round->groups[i]);
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        plan__count_job(round, &topology->jobs.items[i]);
    }
}

void plan_round(struct topology *topology, const struct cluster_view *view, struct plan *plan)
{
    struct round round = {
        .topology = topology,
        .view = view,
        .plan = plan,
        .nodes = mem_calloc(topology->nodes.count + 1, sizeof(struct node_state)),
        .groups = mem_calloc(view->group_count + 1, sizeof(struct group_state)),
    };
    plan->changed = false;
    plan->actions.count = 0;
    plan->waiting[0] = '\0';
    assess_nodes(&round);
    plan__judge_fitness(&round);
    for (size_t i = 0; i < view->group_count; i++) {
        round.groups[i].view = &view->groups[i];
        follow_membership(&round, &view->groups[i]);
    }
    plan__advance_jobs(&round);
    mark_avoided(&round);
    count_load(&round);
    plan__retire_groups(&round);
    plan__repair(&round);
    bool may_grow = !round.holds_repairs && !round.has_foreign_data;
    bool may_balance = may_grow && !round.is_repairing;
    if (may_grow) {
        plan__create_groups(&round);
    }
    if (may_balance) {
        plan__spread_zones(&round);
        plan__balance_replicas(&round);
    }
    plan__move_leaders(&round);
    forget_removed_nodes(&round);
    free(round.nodes);
    free(round.groups);
}

static void shift(uint64_t *time_ms, int64_t step_ms)
{
    if (*time_ms != 0) {
        int64_t shifted_ms = (int64_t)(*time_ms + (uint64_t)step_ms);
        *time_ms = shifted_ms > 0 ? (uint64_t)shifted_ms : 1;
    }
}

void plan_shift_times(struct topology *topology, struct plan *plan, int64_t step_ms)
{
    shift(&plan->round_ms, step_ms);
    shift(&plan->mass_failure_ms, step_ms);
    for (size_t i = 0; i < plan->failures.count; i++) {
        shift(&plan->failures.items[i].time_ms, step_ms);
    }
    for (size_t i = 0; i < plan->fitness.count; i++) {
        shift(&plan->fitness.items[i].since_ms, step_ms);
        shift(&plan->fitness.items[i].recovered_ms, step_ms);
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        shift(&topology->jobs.items[i].step_ms, step_ms);
    }
}

void plan_deinit(struct plan *plan)
{
    ARRAY_DEINIT(&plan->failures);
    ARRAY_DEINIT(&plan->fitness);
    ARRAY_DEINIT(&plan->actions);
    *plan = (struct plan){0};
}

bool plan_may_delete(const struct topology *topology, const struct cluster_view *view,
                     const struct topology_replica *stored)
{
    if (topology_find_replica(topology, stored->group_id, stored->id) != NULL) {
        return MUTANT(placement_deletes_an_assigned_replica);
    }
    const struct group_view *group = cluster_view_group(view, stored->group_id);
    if (group == NULL) {
        return topology_is_retired(topology, stored->group_id);
    }
    uint32_t active = 0;
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct member_view *member = &group->members[i];
        if (member->id == stored->id && (member->is_member || member->is_listed)) {
            return false;
        }
        active += member->is_member && !member->is_learner && member->is_active;
    }
    return group->leader_id != 0 && group->members_committed &&
           active >= plan_voters_wanted(topology, group->id);
}
