/* Judges each node's fitness: rule 8 of plan.h. */
#include "cluster/placement/plan_internal.h"

static int compare_node_id(const void *id, const void *fitness)
{
    uint64_t a = *(const uint64_t *)id;
    uint64_t b = ((const struct node_fitness *)fitness)->node_id;
    return (a > b) - (a < b);
}

uint32_t plan_failing_signals(const struct plan *plan, const struct topology_node *node)
{
    const struct node_fitness *fitness =
        plan->fitness.count == 0 ? NULL
                                 : bsearch(&node->id, plan->fitness.items, plan->fitness.count,
                                           sizeof(*fitness), compare_node_id);
    return fitness != NULL && node->unfit_signals != 0 ? fitness->signals : 0;
}

/* Makes plan->fitness parallel to the topology's nodes. */
static void align_memory(struct round *round)
{
    struct plan *plan = round->plan;
    uint64_t now_ms = round->view->now_ms;
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        uint64_t id = round->topology->nodes.items[i].id;
        while (i < plan->fitness.count && plan->fitness.items[i].node_id < id) {
            ARRAY_REMOVE(&plan->fitness, i);
        }
        if (i == plan->fitness.count || plan->fitness.items[i].node_id != id) {
            ARRAY_INSERT(&plan->fitness, i,
                         (struct node_fitness){.node_id = id, .since_ms = now_ms});
        }
    }
    plan->fitness.count = round->topology->nodes.count;
}

static uint32_t bit_if(bool condition, enum fitness_signal signal)
{
    return condition ? UINT32_C(1) << signal : 0;
}

/* A node is slow only beside enough that are much faster. */
static bool syncs_slowly(const struct round *round, uint64_t sync_us)
{
    int balance = 0;
    if (sync_us < FITNESS_SYNC_US) {
        return false;
    }
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        uint64_t other_us = round->nodes[i].view->vitals.sync_us;
        if (round->nodes[i].is_up && other_us != 0) {
            balance += other_us <= sync_us / FITNESS_SYNC_TIMES_MEDIAN ? 1 : -1;
        }
    }
    return balance >= 0;
}

static uint32_t signals_of_machine(const struct round *round, const struct node_view *view)
{
    const struct node_vitals *vitals = &view->vitals;
    uint64_t margin_ms = round->topology->settings.certificate_ttl_ms / 10;
    margin_ms = margin_ms < FITNESS_CERTIFICATE_MS ? margin_ms : FITNESS_CERTIFICATE_MS;
    return bit_if(vitals->is_unreachable, FITNESS_UNREACHABLE) |
           bit_if(view->disk_full, FITNESS_DISK_SPACE) |
           bit_if(vitals->sync_fails || syncs_slowly(round, vitals->sync_us),
                  FITNESS_SYNC_LATENCY) |
           bit_if(llabs(vitals->clock_offset_ms) >= FITNESS_CLOCK_MS, FITNESS_CLOCK_OFFSET) |
           bit_if(vitals->memory_stall_percent >= FITNESS_MEMORY_STALL_PERCENT,
                  FITNESS_MEMORY_PRESSURE) |
           bit_if(vitals->certificate_expires_ms != 0 &&
                      vitals->certificate_expires_ms < round->view->now_ms + margin_ms,
                  FITNESS_CERTIFICATE);
}

/* If all followers lag, the load or the leader is the cause. */
static void add_signals_of_group(struct round *round, const struct group_view *group)
{
    bool some_follower_keeps_up = false;
    for (uint32_t i = 0; i < group->member_count; i++) {
        some_follower_keeps_up |=
            group->members[i].caught_up && group->members[i].id != group->leader_id;
    }
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct member_view *member = &group->members[i];
        uint32_t signals =
            bit_if(member->unreachable_ms >= FITNESS_UNREACHABLE_MS, FITNESS_UNREACHABLE) |
            bit_if(some_follower_keeps_up && member->lagging_ms >= FITNESS_LAG_MS,
                   FITNESS_REPLICATION_LAG);
        struct node_state *node = signals != 0 ? plan__node_of(round, group->id, member->id) : NULL;
        if (node != NULL) {
            node->signals |= signals;
        }
    }
}

static uint32_t next_verdict(const struct round *round, struct node_fitness *fitness,
                             uint32_t verdict)
{
    uint64_t lasted_ms = plan__elapsed_ms(round, fitness->since_ms);
    if (fitness->signals == 0) {
        if (verdict == 0 || lasted_ms < (uint64_t)FITNESS_RECOVER_MS << fitness->relapse_count) {
            return verdict;
        }
        fitness->recovered_ms = round->view->now_ms;
        fitness->former_signals = verdict;
        return 0;
    }
    if (verdict != 0) {
        return verdict | fitness->signals;
    }
    if (lasted_ms < FITNESS_CONFIRM_MS) {
        return 0;
    }
    /* A machine that fails only under load would otherwise gain and lose leaders forever. */
    if ((fitness->former_signals & fitness->signals) == 0 ||
        plan__elapsed_ms(round, fitness->recovered_ms) >= FITNESS_RELAPSE_MS) {
        fitness->relapse_count = 0;
    } else if (fitness->relapse_count < FITNESS_DOUBLINGS_MAX) {
        fitness->relapse_count++;
    }
    fitness->worse_total_ms = 0;
    return fitness->signals;
}

static void judge(struct round *round, struct node_state *state, struct node_fitness *fitness)
{
    struct topology_node *node = state->node;
    /* A silent node's evidence is old. It keeps its verdict, and rule 4 applies. */
    state->signals = state->is_up ? state->signals | signals_of_machine(round, state->view) : 0;
    if ((state->signals != 0) != (fitness->signals != 0) || !state->is_up) {
        fitness->since_ms = round->view->now_ms;
    }
    if (state->view->up_ms < PLAN_STABLE_MS) {
        fitness->relapse_count = 0;
    }
    fitness->signals = state->signals;
    uint32_t verdict = next_verdict(round, fitness, node->unfit_signals);
    round->plan->changed |= verdict != node->unfit_signals;
    node->unfit_signals = verdict;
    state->is_fit = verdict == 0 && state->signals == 0;
}

static uint32_t find_common_signals(const struct round *round)
{
    uint32_t common = 0;
    for (enum fitness_signal signal = 0; signal < FITNESS_SIGNAL_COUNT; signal++) {
        int balance = 0;
        for (size_t i = 0; i < round->topology->nodes.count; i++) {
            balance +=
                fitness_has(round->nodes[i].signals, signal) ? 1 : -(int)round->nodes[i].is_up;
        }
        common |= bit_if(balance > 0, signal);
    }
    return common;
}

static void decide_losses(const struct round *round, struct node_state *state,
                          struct node_fitness *fitness)
{
    bool is_worse = (state->signals & ~round->plan->common_signals) != 0;
    /* The time before the first such round does not count. */
    uint64_t passed_ms =
        fitness->worse_ms != 0 ? plan__elapsed_ms(round, round->plan->round_ms) : 1;
    fitness->worse_ms = is_worse ? fitness->worse_ms + passed_ms : 0;
    fitness->worse_total_ms += is_worse ? passed_ms : 0;
    state->loses_leaders =
        state->node->unfit_signals != 0 && fitness->worse_ms >= FITNESS_CONFIRM_MS;
    state->loses_replicas = state->loses_leaders && !round->holds_repairs &&
                            fitness->worse_total_ms >= round->topology->settings.repair_after_ms;
}

void plan__judge_fitness(struct round *round)
{
    struct plan *plan = round->plan;
    align_memory(round);
    for (size_t i = 0; i < round->view->group_count; i++) {
        add_signals_of_group(round, &round->view->groups[i]);
    }
    for (size_t i = 0; i < plan->fitness.count; i++) {
        judge(round, &round->nodes[i], &plan->fitness.items[i]);
    }
    plan->common_signals = find_common_signals(round);
    for (size_t i = 0; i < plan->fitness.count; i++) {
        decide_losses(round, &round->nodes[i], &plan->fitness.items[i]);
    }
    plan->round_ms = round->view->now_ms;
}
