/* Controller.RemoveLostNodes: the last step of `shardkv node recover`. Its caller has only a node's
 * certificate, so unlike `shardctl node remove` it cannot remove a node that is up. */
#include "shardctrler/placement/placement_internal.h"

#include "base/log.h"

static bool is_listed(const json_t *addresses, const char *address)
{
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        const char *listed = json_string_value(json_array_get(addresses, i));
        if (listed != NULL && strcmp(listed, address) == 0) {
            return true;
        }
    }
    return false;
}

int placement__remove_lost(struct placement *placement, struct request *request)
{
    struct topology *topology = &placement->topology;
    bool has_survivor = false;
    placement__observe(placement);
    placement->is_stale = true; /* a refusal discards partial changes */
    for (size_t i = 0; i < topology->nodes.count; i++) {
        struct topology_node *node = &topology->nodes.items[i];
        if (node->mode == TOPOLOGY_REMOVING) {
            continue;
        }
        if (!is_listed(json_object_get(request->body, "nodes"), node->address)) {
            has_survivor = true;
        } else if (placement->view.nodes[i].silent_ms >= PLAN_SILENT_MS) {
            node->mode = TOPOLOGY_REMOVING;
            log_event(LOG_WARN, "placement.node_lost", "address=%s", node->address);
        } else {
            return placement__refuse(request, ERR_BUSY, "node %s is not silent", node->address);
        }
    }
    return has_survivor ? placement__commit(placement)
                        : placement__refuse(request, ERR_INVALID, "this would leave no node");
}
