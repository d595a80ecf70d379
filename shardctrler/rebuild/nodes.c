/* Brings a stale or empty topology up to date with the surviving nodes and the groups' members. */
#include "shardctrler/rebuild/rebuild.h"

#include "base/rng.h"
#include "cluster/control/ca_bundle.h"

#include <stdio.h>

/* The lost controllers may have assigned replica IDs that no survivor has seen. */
enum { REPLICA_ID_GAP = 100 };

static void raise_to(uint64_t *last, uint64_t id)
{
    *last = id > *last && id < INT64_MAX / 2 ? id : *last;
}

/* ---- nodes ---- */

static int add_survivor(struct topology *topology, const json_t *survivor)
{
    struct topology_node node = {.id = json_uint(survivor, "id"),
                                 .cores = (uint16_t)json_uint(survivor, "cores"),
                                 .memory_bytes = json_uint(survivor, "memory_bytes")};
    (void)snprintf(node.zone, sizeof(node.zone), "%s", json_text(survivor, "zone"));
    if (node.id == 0 || strlen(json_text(survivor, "zone")) >= sizeof(node.zone) ||
        topology_parse_address(bytes_of_string(json_text(survivor, "address")), node.address)) {
        return ERR_INVALID;
    }
    struct topology_node *known = topology_find_node(topology, node.id);
    if (known != NULL) {
        *known = node;
    } else if (!topology_was_removed(topology, node.id)) {
        (void)topology_add_node(topology, &node);
    }
    const json_t *stored = json_object_get(survivor, "replicas");
    for (size_t i = 0; i < json_array_size(stored); i++) {
        raise_to(&topology->last_replica_id, json_uint(json_array_get(stored, i), "id"));
        raise_to(&topology->last_group_id, json_uint(json_array_get(stored, i), "group"));
    }
    return 0;
}

/* A lost node stays listed until the planner has replaced its replicas. */
static int add_lost(struct topology *topology, const char *address)
{
    struct topology_node node = {
        .id = rng_seed_from_system() >> 1 | 1, .mode = TOPOLOGY_REMOVING, .dead = true};
    if (address == NULL || topology_parse_address(bytes_of_string(address), node.address) != 0) {
        return ERR_INVALID;
    }
    for (size_t i = 0; i < topology->nodes.count; i++) {
        if (strcmp(topology->nodes.items[i].address, node.address) == 0) {
            return 0;
        }
    }
    (void)topology_add_node(topology, &node);
    return 0;
}

static int list_nodes(const struct rebuild *rebuild, struct topology *topology)
{
    int error = 0;
    for (size_t i = 0; i < topology->nodes.count; i++) {
        topology->nodes.items[i].mode = TOPOLOGY_REMOVING;
        topology->nodes.items[i].dead = true;
    }
    for (size_t i = 0; i < json_array_size(rebuild->nodes) && error == 0; i++) {
        error = add_survivor(topology, json_array_get(rebuild->nodes, i));
    }
    for (size_t i = 0; i < json_array_size(rebuild->lost) && error == 0; i++) {
        error = add_lost(topology, json_string_value(json_array_get(rebuild->lost, i)));
    }
    bool is_valid = topology->nodes.count <= TOPOLOGY_NODES_MAX &&
                    topology_find_node(topology, rebuild->controller.node_id) != NULL;
    return is_valid ? error : ERR_INVALID;
}

/* ---- replicas ---- */

static bool find_stored(const struct rebuild *rebuild, struct topology_replica *replica)
{
    for (size_t i = 0; i < json_array_size(rebuild->nodes); i++) {
        const json_t *node = json_array_get(rebuild->nodes, i);
        const json_t *stored = json_object_get(node, "replicas");
        for (size_t k = 0; k < json_array_size(stored); k++) {
            const json_t *item = json_array_get(stored, k);
            uint64_t port = json_uint(item, "port");
            if (json_uint(item, "group") == replica->group_id &&
                json_uint(item, "id") == replica->id && port >= TOPOLOGY_PORT_FIRST &&
                port < TOPOLOGY_PORT_END) {
                replica->node_id = json_uint(node, "id");
                replica->port_offset = (uint32_t)port;
                return true;
            }
        }
    }
    return false;
}

static bool find_lost(const struct topology *topology, const char *address,
                      struct topology_replica *replica)
{
    for (size_t i = 0; i < topology->nodes.count; i++) {
        const struct topology_node *node = &topology->nodes.items[i];
        for (uint32_t port = TOPOLOGY_PORT_FIRST; node->dead && port < TOPOLOGY_PORT_END; port++) {
            char candidate[ADDRESS_BYTES_MAX];
            topology_address(node->address, port, candidate);
            if (strcmp(candidate, address) == 0) {
                replica->node_id = node->id;
                replica->port_offset = port;
                return true;
            }
        }
    }
    return false;
}

/* Only a group that is lost entirely keeps its entries, so that `status` can name its nodes. */
static void forget_replicas(const struct rebuild *rebuild, const struct config *config,
                            struct topology *topology)
{
    for (size_t i = topology->replicas.count; i-- > 0;) {
        const struct topology_replica *replica = &topology->replicas.items[i];
        bool stays = config_find_group(config, replica->group_id) != NULL &&
                     topology_find_node(topology, replica->node_id)->dead;
        for (size_t k = 0; k < rebuild->leaders.count; k++) {
            stays = stays && rebuild->leaders.items[k].group_id != replica->group_id;
        }
        if (!stays) {
            ARRAY_REMOVE(&topology->replicas, i);
        }
    }
}

static void add_members(const struct rebuild *rebuild, const struct msg_status_response *leader,
                        struct topology *topology)
{
    for (uint32_t i = 0; i < leader->member_count; i++) {
        const struct msg_member *member = &leader->members[i];
        struct topology_replica replica = {.group_id = leader->group_id, .id = member->id};
        raise_to(&topology->last_replica_id, member->id);
        if ((find_stored(rebuild, &replica) || find_lost(topology, member->address, &replica)) &&
            topology_find_node(topology, replica.node_id) != NULL &&
            topology_find_replica(topology, replica.group_id, replica.id) == NULL &&
            !topology_is_retired(topology, replica.group_id)) {
            topology_add_replica(topology, &replica);
        }
    }
}

/* ---- settings ---- */

/* A group has one more member while a replica is being replaced. */
static uint32_t infer_replication_factor(const struct rebuild *rebuild, size_t node_count)
{
    uint32_t most = 0;
    for (size_t i = 0; i < rebuild->leaders.count; i++) {
        uint32_t count = rebuild->leaders.items[i].member_count;
        most = count > most ? count : most;
    }
    return most >= 5 ? 5 : most == 1 && node_count > 1 ? 1 : 3;
}

/* A stale controller may have missed a rotation of the CA, or its beginning. */
static bool has_trusted_ca(const struct topology *topology, const char *trusted)
{
    const struct buf *text = &topology->sections[TOPOLOGY_SECTION_CERTIFICATES];
    struct bytes own = buf_view(&topology->ca_certificate);
    json_t *section = json_loadb((const char *)text->data, text->size, 0, NULL);
    const struct ca_id own_id = ca_issuer_id(own);
    const struct ca_id other_id = ca_issuer_id(bytes_of_string(json_text(section, "other")));
    json_t *known = json_pack("[s, s]", own_id.text, other_id.text);
    (void)json_array_extend(known, json_object_get(section, "retired"));
    bool is_trusted = topology->ca_key.size > 0 &&
                      ca_bundle_has_signed(bytes_of_string(trusted), own) &&
                      ca_bundle_is_among(bytes_of_string(trusted), known);
    json_decref(known);
    json_decref(section);
    return is_trusted;
}

/* Starts a rotation (shardctrler/placement/authority.h), so the old certificates stay valid. */
static void create_ca(struct topology *topology, const char *trusted)
{
    struct buf *text = &topology->sections[TOPOLOGY_SECTION_CERTIFICATES];
    json_t *section = json_pack("{s:s, s:o*}", "phase", "reissue", "other", json_string(trusted));
    buf_clear(&topology->ca_certificate);
    buf_clear(&topology->ca_key);
    issuer_create_ca(clock_wall_ns(clock_system()) / NS_PER_MS, &topology->ca_certificate,
                     &topology->ca_key);
    buf_clear(text);
    json_append(section, text);
    json_decref(section);
}

int rebuild__topology(struct rebuild *rebuild, const struct config *config,
                      struct topology *topology)
{
    int error = list_nodes(rebuild, topology);
    if (error != 0) {
        (void)snprintf(rebuild->why, sizeof(rebuild->why), "the list of nodes is invalid");
        return error;
    }
    if (topology->cluster_uid == 0) {
        topology->settings.replicas = infer_replication_factor(rebuild, topology->nodes.count);
    }
    topology->cluster_uid = rebuild->cluster_uid;
    topology->jobs.count = 0;   /* the planner starts those again that are still needed */
    topology->tokens.count = 0; /* they may have been revoked since */
    forget_replicas(rebuild, config, topology);
    for (size_t i = 0; i < rebuild->leaders.count; i++) {
        add_members(rebuild, &rebuild->leaders.items[i], topology);
    }
    for (uint32_t i = 0; i < rebuild->rules->hosts.count; i++) {
        raise_to(&topology->last_group_id, rebuild->rules->hosts.items[i].group_id);
    }
    topology->last_replica_id += REPLICA_ID_GAP;
    rebuild->controller.id = topology->last_replica_id;
    topology_add_replica(topology, &rebuild->controller);
    rebuild->has_new_ca = rebuild->trusted != NULL && !has_trusted_ca(topology, rebuild->trusted);
    if (rebuild->has_new_ca) {
        create_ca(topology, rebuild->trusted);
    }
    return 0;
}
