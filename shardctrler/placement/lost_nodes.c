/* The controllers' part in a recovery. The leader relays the records of recoveries between the nodes
 * (node/recovery/fence.h). It keeps them only in memory, because every node stores them.
 *
 * Controller.RemoveLostNodes: the last step of `shardkv node recover`. Its caller has only a node's
 * certificate, so unlike `shardctl node remove` it cannot remove a node that is up. */
#include "shardctrler/placement/placement_internal.h"

#include "base/crc32c.h"
#include "base/log.h"
#include "base/rng.h"
#include "cluster/policy/config_plan.h"
#include "proto/instance_id.h"

#include <inttypes.h>

#define SILENT_NS (PLAN_SILENT_MS * NS_PER_MS)
#define RELAY_NS  (10 * NS_PER_S) /* for a new leader to receive the records */
enum { SILENT_LISTED_MAX = 8, RELAYED_MAX = 4096, UNFENCED_MAX = 64 };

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

/* ---- heartbeats ---- */

/* The key of a record that the node has, and this leader lacks; NULL: there is none. */
static const char *find_wanted(const struct placement *placement, const json_t *body)
{
    const json_t *keys = json_object_get(body, "record_keys");
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const char *key = json_string_value(json_array_get(keys, i));
        if (key != NULL && json_object_get(placement->records, key) == NULL) {
            return key;
        }
    }
    return NULL;
}

int placement__check_records(const struct placement *placement, struct request *request,
                             const struct topology_node *node)
{
    if (node == NULL || node->mode != TOPOLOGY_REMOVING) {
        return 0;
    }
    (void)json_object_del(request->body, "records");
    return find_wanted(placement, request->body) == NULL
               ? 0
               : placement__refuse(request, ERR_DENIED,
                                   "the node is being removed, and was part of another recovery");
}

static bool is_silent(const struct placement *placement, const struct topology_node *node,
                      uint64_t now_ns)
{
    const struct heartbeat *last = placement__find_heartbeat(placement, node->id);
    return now_ns - (last != NULL ? last->heard_ns : placement->leading_since_ns) >= SILENT_NS ||
           (last == NULL && node->dead);
}

/* Returns the checksum of the nodes whose records count. Appends them to `out`, unless that is NULL. */
static uint32_t list_nodes(const struct placement *placement, uint64_t now_ns, json_t *out)
{
    uint32_t crc = 0;
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const struct topology_node *node = &placement->topology.nodes.items[i];
        if (node->mode == TOPOLOGY_REMOVING && is_silent(placement, node, now_ns)) {
            continue;
        }
        crc = crc32c_extend(crc, node->address, strlen(node->address) + 1);
        if (out != NULL) {
            (void)json_array_append_new(out, json_string(node->address));
        }
    }
    return crc;
}

/* A silent node may have recovered the cluster without these controllers. */
static void add_nodes(const struct placement *placement, struct request *request, uint64_t now_ns)
{
    size_t count = placement->topology.nodes.count;
    size_t first = rng_seed_from_system() % TOPOLOGY_NODES_MAX;
    json_t *silent = json_array();
    for (size_t i = 0; i < count && json_array_size(silent) < SILENT_LISTED_MAX; i++) {
        const struct topology_node *node = &placement->topology.nodes.items[(first + i) % count];
        if (is_silent(placement, node, now_ns)) {
            (void)json_array_append_new(silent, json_string(node->address));
        }
    }
    uint32_t crc = list_nodes(placement, now_ns, NULL);
    json_t *nodes = NULL;
    if (crc != json_uint(request->body, "nodes_crc")) {
        nodes = json_array();
        (void)list_nodes(placement, now_ns, nodes);
    }
    (void)json_object_update_new(request->reply,
                                 json_pack("{s:o, s:I, s:o*}", "silent", silent, "nodes_crc",
                                           (json_int_t)crc, "nodes", nodes));
}

static void note_unfenced(struct placement *placement, const json_t *addresses, uint64_t now_ns)
{
    const char *key;
    json_t *reported_ns;
    void *next;
    json_object_foreach_safe(placement->unfenced, next, key, reported_ns)
    {
        if (now_ns - (uint64_t)json_integer_value(reported_ns) >= SILENT_NS) {
            (void)json_object_del(placement->unfenced, key);
        }
    }
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        const char *text = json_string_value(json_array_get(addresses, i));
        char address[ADDRESS_BYTES_MAX];
        if (text != NULL && topology_parse_address(bytes_of_string(text), address) == 0 &&
            json_object_size(placement->unfenced) < UNFENCED_MAX) {
            (void)json_object_set_new(placement->unfenced, address,
                                      json_integer((json_int_t)now_ns));
        }
    }
}

void placement__relay_records(struct placement *placement, struct request *request)
{
    if (placement->records == NULL) {
        placement->records = json_object();
        placement->unfenced = json_object();
    }
    uint64_t now_ns = clock_now_ns(clock_system());
    add_nodes(placement, request, now_ns);
    note_unfenced(placement, json_object_get(request->body, "unfenced"), now_ns);
    if (json_object_size(placement->records) < RELAYED_MAX) {
        (void)json_object_update_missing(placement->records,
                                         json_object_get(request->body, "records"));
    }
    const json_t *keys = json_object_get(request->body, "record_keys");
    json_t *missing = json_copy(placement->records);
    for (size_t i = 0; i < json_array_size(keys); i++) {
        (void)json_object_del(missing, json_string_value(json_array_get(keys, i)));
    }
    (void)json_object_update_new(request->reply,
                                 json_pack("{s:o, s:s*}", "records", missing, "wanted_record",
                                           find_wanted(placement, request->body)));
}

void placement__forget_records(struct placement *placement)
{
    json_decref(placement->records);
    json_decref(placement->unfenced);
    placement->records = NULL;
    placement->unfenced = NULL;
}

/* ---- repeated recoveries ---- */

/* The body of the record that has created the instance (node/recovery/record.h), or NULL. */
static const json_t *find_record(const struct placement *placement, uint64_t instance_id)
{
    char key[17];
    (void)snprintf(key, sizeof(key), "%016" PRIx64, instance_id);
    return json_object_get(json_object_get(placement->records, key), "body");
}

static bool has_replaced(const struct placement *placement,
                         const struct msg_status_response *leader, uint64_t listed)
{
    if (leader->foundation == listed ||
        ((leader->foundation ^ listed) & INSTANCE_ID_LINEAGE_MASK) != 0) {
        return false;
    }
    const json_t *record = find_record(placement, leader->foundation);
    const json_t *earlier = json_object_get(record, "earlier");
    for (size_t i = 0; i < json_array_size(earlier); i++) {
        if ((uint64_t)json_integer_value(json_array_get(earlier, i)) == listed) {
            return true;
        }
    }
    return record != NULL && find_record(placement, listed) == NULL &&
           placement->view_ns - placement->leading_since_ns >= RELAY_NS;
}

void placement__register_recovered(struct placement *placement)
{
    for (size_t i = 0; json_object_size(placement->records) > 0 && i < placement->view.group_count;
         i++) {
        const struct group_view *group = &placement->view.groups[i];
        const struct config_group *listed = config_find_group(placement->config, group->id);
        const struct msg_status_response *leader =
            observer_status(placement->observer, group->id, group->leader_id);
        if (listed == NULL || leader == NULL ||
            !has_replaced(placement, leader, listed->foundation)) {
            continue;
        }
        struct buf request = {0};
        struct msg_update_members_request update = {.group = config_plan_group(leader).group,
                                                    .former_foundation = listed->foundation};
        update.group.members_index = 1; /* any report of the group itself is newer */
        msg_update_members_request_encode(&update, &request);
        if (placement__propose(placement, CONFIG_COMMAND_UPDATE_MEMBERS, &request) != 0) {
            return; /* the next round tries again */
        }
    }
}
