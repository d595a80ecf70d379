/* Moves leadership off drained and unfit nodes, and evens it out.
 *
 * A node with too many leaders may share no group with a node that has too few. So balancing
 * searches breadth-first for a chain of transfers, in which each node in between gains one leader
 * and gives up another. */
#include "cluster/placement/plan_internal.h"

enum { CHAINS_MAX = 16, CUT_OFF_MS = 2 * PLAN_SILENT_MS };
#define NONE SIZE_MAX

static bool can_lead(const struct group_view *group, const struct member_view *member)
{
    return member->id != group->leader_id && member->is_member && !member->is_learner &&
           member->is_active && member->caught_up;
}

uint64_t plan__choose_leader(const struct round *round, const struct group_view *group)
{
    uint64_t best = 0;
    double best_cost = 0;
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct member_view *member = &group->members[i];
        const struct node_state *node = plan__node_of(round, group->id, member->id);
        double cost = node == NULL || !node->accepts
                          ? 1e6
                          : plan__cost(node->leaders, node->weight) + (node->is_avoided ? 1e3 : 0) +
                                (node->is_fit ? 0 : 1e4) + 2e4 * __builtin_popcount(node->signals);
        if (can_lead(group, member) && (best == 0 || cost < best_cost)) {
            best = member->id;
            best_cost = cost;
        }
    }
    return best;
}

static void start_transfer(struct round *round, const struct group_view *group, uint64_t to,
                           enum job_reason reason)
{
    plan__start_job(round, (struct topology_job){.kind = JOB_TRANSFER,
                                                 .reason = reason,
                                                 .group_id = group->id,
                                                 .old_id = group->leader_id,
                                                 .new_id = to});
}

/* The replicas of a silent node may still lead, although they cannot reach the rest of the cluster. */
static void leave_node(struct round *round, const struct group_state *group)
{
    const struct node_state *leader = plan__node_of(round, group->view->id, group->view->leader_id);
    if (leader == NULL || group->is_transferring) {
        return;
    }
    bool is_drained = leader->node->mode == TOPOLOGY_DRAINED;
    bool is_cut_off = leader->view->silent_ms >= CUT_OFF_MS && !round->holds_repairs;
    if (!is_drained && !is_cut_off && !leader->loses_leaders) {
        return;
    }
    uint64_t id = plan__choose_leader(round, group->view);
    const struct node_state *node = plan__node_of(round, group->view->id, id);
    uint32_t tolerated = is_drained ? UINT32_MAX : leader->signals & round->plan->common_signals;
    if (node != NULL && node->accepts && (node->signals & ~tolerated) == 0) {
        start_transfer(round, group->view, id, is_drained ? JOB_NODE_DRAINED : JOB_NODE_UNFIT);
    }
}

/* ---- balancing ---- */

struct vertex {
    size_t first_group; /* that the node leads and may give up */
    bool is_visited;
    size_t from;      /* the node that the search came from, */
    size_t via_group; /* through this group */
    uint64_t via_replica;
};

struct search {
    struct round *round;
    struct vertex *vertices; /* by node */
    size_t *next_group;      /* by group: the next one with the same leader */
    size_t *queue;
};

/* Returns a node that should take a leader from `source`, with the path to it in the vertices. */
static size_t find_chain(struct search *search, size_t source)
{
    struct round *round = search->round;
    double gain = plan__cost(round->nodes[source].leaders - 1, round->nodes[source].weight);
    size_t count = 0;
    search->queue[count++] = source;
    search->vertices[source].is_visited = true;
    for (size_t at = 0; at < count; at++) {
        size_t from = search->queue[at];
        for (size_t i = search->vertices[from].first_group; i != NONE; i = search->next_group[i]) {
            const struct group_view *group = round->groups[i].view;
            for (uint32_t k = 0; k < group->member_count && !round->groups[i].is_transferring;
                 k++) {
                const struct member_view *member = &group->members[k];
                const struct node_state *node = round->groups[i].nodes[k];
                if (node == NULL || !can_lead(group, member) || !plan__is_stable(node)) {
                    continue;
                }
                size_t to = (size_t)(node - round->nodes);
                struct vertex *vertex = &search->vertices[to];
                if (vertex->is_visited) {
                    continue;
                }
                *vertex = (struct vertex){vertex->first_group, true, from, i, member->id};
                if (plan__cost(node->leaders, node->weight) < gain) {
                    return to;
                }
                search->queue[count++] = to;
            }
        }
    }
    return NONE;
}

static int compare_sources(const void *left, const void *right)
{
    const struct node_state *a = *(struct node_state *const *)left;
    const struct node_state *b = *(struct node_state *const *)right;
    double difference =
        plan__cost(b->leaders - 1, b->weight) - plan__cost(a->leaders - 1, a->weight);
    return difference < 0 ? -1 : difference > 0 ? 1 : (a > b) - (a < b);
}

/* Sources are tried from the fullest down, so a node that one search has visited in vain is of no
 * use to the next. */
static bool start_chain(struct search *search)
{
    struct round *round = search->round;
    ARRAY(struct node_state *) sources = {0};
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        search->vertices[i].is_visited = false;
        if (round->nodes[i].leaders > 0) {
            ARRAY_PUSH(&sources, &round->nodes[i]);
        }
    }
    if (sources.count > 0) {
        qsort(sources.items, sources.count, sizeof(struct node_state *), compare_sources);
    }
    size_t end = NONE;
    for (size_t i = 0; i < sources.count && end == NONE; i++) {
        size_t source = (size_t)(sources.items[i] - round->nodes);
        end = search->vertices[source].is_visited ? NONE : find_chain(search, source);
        for (size_t at = end; at != NONE && at != source; at = search->vertices[at].from) {
            const struct vertex *vertex = &search->vertices[at];
            start_transfer(round, round->groups[vertex->via_group].view, vertex->via_replica,
                           JOB_BALANCE);
        }
    }
    ARRAY_DEINIT(&sources);
    return end != NONE;
}

/* The counts are incomplete while a group that has a quorum elects its leader. */
static bool is_electing(const struct round *round, const struct group_view *group)
{
    if (group->leader_id != 0) {
        return false;
    }
    const struct node_set nodes = plan__nodes_of(round, group, 0);
    uint32_t up = 0;
    for (uint32_t i = 0; i < nodes.count; i++) {
        up += nodes.items[i]->is_up;
    }
    return up * 2 > nodes.count;
}

static void balance_leaders(struct round *round)
{
    size_t node_count = round->topology->nodes.count;
    struct search search = {
        .round = round,
        .vertices = mem_calloc(node_count + 1, sizeof(struct vertex)),
        .next_group = mem_calloc(round->view->group_count + 1, sizeof(size_t)),
        .queue = mem_calloc(node_count + 1, sizeof(size_t)),
    };
    for (size_t i = 0; i < node_count; i++) {
        search.vertices[i].first_group = NONE;
    }
    bool is_known = true;
    for (size_t i = 0; i < round->view->group_count; i++) {
        const struct group_state *group = &round->groups[i];
        const struct node_state *node =
            plan__node_of(round, group->view->id, group->view->leader_id);
        is_known = is_known && !is_electing(round, group->view);
        if (node != NULL && group->view->id != 0 && !group->is_busy && !group->is_retiring &&
            !group->view->is_migrating) {
            struct vertex *vertex = &search.vertices[node - round->nodes];
            search.next_group[i] = vertex->first_group;
            vertex->first_group = i;
        }
    }
    for (int i = 0; is_known && i < CHAINS_MAX; i++) {
        if (round->topology->jobs.count >= PLAN_JOBS_MAX * 3 / 4 || !start_chain(&search)) {
            break;
        }
    }
    free(search.vertices);
    free(search.next_group);
    free(search.queue);
}

void plan__move_leaders(struct round *round)
{
    for (size_t i = 0; i < round->view->group_count; i++) {
        leave_node(round, &round->groups[i]);
    }
    if (!round->holds_repairs) {
        balance_leaders(round);
    }
}
