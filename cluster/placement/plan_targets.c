/* Chooses the node and the port for a new replica. */
#include "cluster/placement/plan_internal.h"

#include "base/assert.h"
#include "base/mutant.h"

static_assert(TOPOLOGY_PORT_END <= 64, "node_view.stored_ports has a bit for each port");

struct node_set plan__nodes_of(const struct round *round, const struct group_view *group,
                               uint64_t except_id)
{
    struct node_set set = {0};
    size_t count = 0;
    const struct topology_replica *replicas = topology_group(round->topology, group->id, &count);
    for (size_t i = 0; i < count && set.count < GROUP_REPLICAS_MAX; i++) {
        if (replicas[i].id != except_id) {
            set.items[set.count++] = plan__node_of(round, group->id, replicas[i].id);
        }
    }
    return set;
}

bool plan__contains(const struct node_set *set, const struct node_state *node)
{
    for (uint32_t i = 0; i < set->count; i++) {
        if (set->items[i] == node) {
            return true;
        }
    }
    return false;
}

uint32_t plan__count_in_zone(const struct node_set *set, uint32_t zone)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < set->count; i++) {
        count += set->items[i]->zone == zone;
    }
    return count;
}

static uint64_t spare_bytes(const struct node_view *view)
{
    uint64_t reserve_bytes = view->vitals.disk_reserve_bytes;
    return view->disk_free_bytes > reserve_bytes ? view->disk_free_bytes - reserve_bytes : 0;
}

/* A node that has lost replicas to a full disk stays tight, so balancing does not bring them back. */
bool plan__is_tight(const struct node_state *node, const struct group_view *group)
{
    return node->is_up &&
           spare_bytes(node->view) / 2 < group->bytes + node->view->vitals.disk_reserve_bytes;
}

/* Rounded to powers of two, so that similar disks tie. */
static double scarcity_of_space(const struct node_state *node)
{
    return __builtin_clzll(spare_bytes(node->view) | 1);
}

bool plan__has_room(const struct node_state *node, const struct group_view *group)
{
    /* Half of the free space is left for compactions. A silent node's is not known. */
    bool fits_disk = !node->is_up || group->bytes <= spare_bytes(node->view) / 2;
    return !node->view->disk_full && fits_disk &&
           (group->id == 0 || node->replicas < topology_node_capacity(node->node));
}

struct node_state *plan__choose_node(const struct round *round, const struct group_view *group,
                                     const struct node_set *others,
                                     const struct node_state *excluded)
{
    enum { CRITERIA = 10 };
    struct node_state *best = NULL;
    double best_rank[CRITERIA] = {0};
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        struct node_state *node = &round->nodes[i];
        if (!node->is_usable || node == excluded || plan__contains(others, node) ||
            !plan__has_room(node, group)) {
            continue;
        }
        uint32_t beside =
            MUTANT(placement_ignores_zones) ? 0 : plan__count_in_zone(others, node->zone);
        /* A node in the right zone is worth waiting for, and so is a busy one with less load. */
        const double rank[CRITERIA] = {
            node->loses_leaders && fitness_has(node->signals, FITNESS_UNREACHABLE),
            beside,
            !node->accepts,
            !node->is_fit,
            node->is_avoided,
            plan__is_tight(node, group),
            plan__cost(node->replicas, node->weight),
            node->incoming,
            plan__cost(node->leaders, node->weight),
            scarcity_of_space(node),
        };
        size_t k = 0;
        while (k < CRITERIA && !(rank[k] < best_rank[k]) && !(rank[k] > best_rank[k])) {
            k++;
        }
        if (best == NULL || (k < CRITERIA && rank[k] < best_rank[k])) {
            best = node;
            memcpy(best_rank, rank, sizeof(rank));
        }
    }
    return best;
}

/* A superseded node has the same address, and its replicas may still be members. */
static uint64_t used_ports(const struct topology *topology, const struct node_state *node)
{
    uint64_t ports = node->view->stored_ports | UINT64_C(1) << TOPOLOGY_PORT_TRUNK;
    for (size_t i = 0; i < topology->nodes.count; i++) {
        const struct topology_node *twin = &topology->nodes.items[i];
        if (strcmp(twin->address, node->node->address) != 0) {
            continue;
        }
        for (size_t k = 0; k < topology->replicas.count; k++) {
            if (topology->replicas.items[k].node_id == twin->id) {
                ports |= UINT64_C(1) << topology->replicas.items[k].port_offset;
            }
        }
    }
    return ports;
}

bool plan__has_port(struct round *round, const struct node_state *node)
{
    const uint64_t all = ((UINT64_C(1) << TOPOLOGY_NODE_REPLICAS_MAX) - 1) << TOPOLOGY_PORT_FIRST;
    if ((used_ports(round->topology, node) & all) != all) {
        return true;
    }
    plan__wait(round, "node %s has no free port for another replica", node->node->address);
    return false;
}

uint64_t plan__assign(struct round *round, uint64_t group_id, struct node_state *node)
{
    struct topology *topology = round->topology;
    uint64_t used = used_ports(topology, node);
    uint64_t id = ++topology->last_replica_id;
    /* Ports rotate with the ID, so an address in an old config rarely leads to another replica,
     * and a retry avoids a port that some other program uses. */
    for (uint32_t i = 0; i < TOPOLOGY_NODE_REPLICAS_MAX; i++) {
        uint32_t offset =
            TOPOLOGY_PORT_FIRST + (uint32_t)((id - 1 + i) % TOPOLOGY_NODE_REPLICAS_MAX);
        if ((used >> offset & 1) == 0) {
            topology_add_replica(topology,
                                 &(struct topology_replica){group_id, id, node->node->id, offset});
            const struct group_state *group = plan__group(round, group_id);
            node->replicas += group_id != 0 && (group == NULL || !group->is_retiring);
            round->plan->changed = true;
            return id;
        }
    }
    UNREACHABLE();
}
