/* Controller.Heartbeat: a node reports itself and its disk, and receives the replicas to run.
 *
 * If the topology lacks a stored replica that its group lists as a member, the leader takes it
 * back. Recovered controllers cancel the creation of groups, which may have joined in the lost
 * part of the log. A node ignores controllers with an instance ID that it has already left.
 *
 * The first node's first heartbeat carries the settings, the CA and the token. The controller
 * enables authorization before it stores them, so no other certificate exists while access is
 * open. The first group waits for as many nodes as it needs replicas. */
#include "shardctrler/placement/placement_internal.h"

#include "base/log.h"
#include "base/rng.h"

#include <inttypes.h>

enum { INTERVAL_MS = 1000, INTERVAL_STARTING_MS = 50, NEIGHBORS_MAX = 5 };
#define VIEW_FRESH_NS (3 * NS_PER_S)

static size_t heartbeat_slot(const struct placement *placement, uint64_t node_id)
{
    size_t low = 0;
    for (size_t high = placement->heartbeats.count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (placement->heartbeats.items[middle].node_id < node_id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct heartbeat *placement__find_heartbeat(const struct placement *placement, uint64_t node_id)
{
    size_t slot = heartbeat_slot(placement, node_id);
    bool found =
        slot < placement->heartbeats.count && placement->heartbeats.items[slot].node_id == node_id;
    return found ? &placement->heartbeats.items[slot] : NULL;
}

static struct heartbeat *note_heartbeat(struct placement *placement, const json_t *body)
{
    uint64_t node_id = json_uint(body, "id");
    uint64_t now_ns = clock_now_ns(clock_system());
    if (placement__find_heartbeat(placement, node_id) == NULL) {
        ARRAY_INSERT(&placement->heartbeats, heartbeat_slot(placement, node_id),
                     (struct heartbeat){.node_id = node_id});
    }
    struct heartbeat *last = placement__find_heartbeat(placement, node_id);
    if (last->heard_ns == 0 || last->run_id != json_uint(body, "run") ||
        now_ns - last->heard_ns >= PLAN_SILENT_MS * NS_PER_MS) {
        last->up_since_ns = now_ns;
        placement->next_round_ns = 0;
    }
    last->heard_ns = now_ns;
    last->certified_until_ms = json_uint(body, "certified_until_ms");
    last->run_id = json_uint(body, "run");
    last->disk_free_bytes = json_uint(body, "disk_free_bytes");
    last->disk_full = json_flag(body, "disk_full");
    placement__take_vitals(last, json_object_get(body, "vitals"));
    placement__take_faults(last, json_object_get(body, "faults"));
    const char *version = json_text(body, "version");
    (void)snprintf(last->version, sizeof(last->version), "%s",
                   strlen(version) < sizeof(last->version) ? version : "");
    last->stored.count = 0;
    const json_t *stored = json_object_get(body, "replicas");
    for (size_t i = 0; i < json_array_size(stored); i++) {
        const json_t *item = json_array_get(stored, i);
        uint64_t port = json_uint(item, "port");
        if (port >= TOPOLOGY_PORT_FIRST && port < TOPOLOGY_PORT_END) {
            ARRAY_PUSH(&last->stored,
                       (struct stored_replica){{json_uint(item, "group"), json_uint(item, "id"),
                                                node_id, (uint32_t)port},
                                               json_uint(item, "bytes")});
        }
    }
    return last;
}

/* ---- registration ---- */

static int read_node(struct request *request, struct topology_node *out)
{
    const json_t *body = request->body;
    const char *zone = json_text(body, "zone");
    uint64_t cores = json_uint(body, "cores");
    *out = (struct topology_node){.id = json_uint(body, "id"),
                                  .cores = cores < UINT16_MAX ? (uint32_t)cores : UINT16_MAX,
                                  .memory_bytes = json_uint(body, "memory_bytes")};
    if (out->id == 0 || strlen(zone) >= sizeof(out->zone) ||
        topology_parse_address(bytes_of_string(json_text(body, "address")), out->address) != 0) {
        return placement__refuse(request, ERR_INVALID, "the node's ID, address or zone is invalid");
    }
    (void)snprintf(out->zone, sizeof(out->zone), "%s", zone);
    return 0;
}

/* A cluster that was run by hand keeps the replication factor of its largest group. */
static int begin_topology(struct placement *placement)
{
    struct topology *topology = &placement->topology;
    struct config *config = NULL;
    struct buf raise = {0};
    put_varint(&raise, CONFIG_LEVEL);
    int error = placement__propose(placement, CONFIG_COMMAND_RAISE, &raise);
    error = error != 0 ? error : config_machine_latest(placement->options.machine, &config);
    if (error != 0) {
        return error;
    }
    uint32_t most = 0;
    for (uint32_t i = 0; i < config->group_count; i++) {
        uint32_t count = config->groups[i].departed ? 0 : config->groups[i].replica_count;
        most = count > most ? count : most;
    }
    config_free(config);
    topology->settings.replicas = most == 1 ? 1 : most > 3 ? 5 : 3;
    topology->cluster_uid = (rng_seed_from_system() >> 1) | 1;
    return 0;
}

static int check_membership(const struct placement *placement, struct request *request,
                            const struct topology_node *node)
{
    const struct topology *topology = &placement->topology;
    const struct topology_node *known = topology_find_node(topology, node->id);
    uint64_t cluster_uid = json_uint(request->body, "cluster_uid");
    if (cluster_uid != 0 && cluster_uid != topology->cluster_uid) {
        return placement__refuse(request, ERR_WRONG_CLUSTER, "the node belongs to another cluster");
    }
    if (topology_was_removed(topology, node->id)) {
        return placement__refuse(request, ERR_NOT_FOUND, "the node was removed from the cluster");
    }
    if (known == NULL && cluster_uid != 0) {
        return placement__refuse(
            request, ERR_NOT_FOUND,
            "the controllers do not know the node. If they were recovered, keep it running until "
            "'shardctl node wait' returns; then move its --data away and join with a new token");
    }
    if (known == NULL && topology->nodes.count == TOPOLOGY_NODES_MAX) {
        return placement__refuse(request, ERR_TABLE_FULL, "the cluster has its maximum of %d nodes",
                                 TOPOLOGY_NODES_MAX);
    }
    if (known != NULL && strcmp(known->address, node->address) != 0 && topology->nodes.count > 1) {
        return placement__refuse(request, ERR_INVALID, "this node is registered as %s",
                                 known->address);
    }
    return 0;
}

int placement__register(struct placement *placement, struct request *request)
{
    struct topology *topology = &placement->topology;
    struct topology_node node;
    int error = read_node(request, &node);
    error = error != 0 ? error : check_membership(placement, request, &node);
    if (error != 0) {
        return error;
    }
    struct topology_node *known = topology_find_node(topology, node.id);
    bool bootstraps = json_object_get(request->body, "bootstrap") != NULL;
    bool has_restarted = known != NULL && known->mode == TOPOLOGY_DRAINED &&
                         known->drained_run_id != json_uint(request->body, "run");
    if (known != NULL && !bootstraps && !has_restarted && known->cores == node.cores &&
        known->memory_bytes == node.memory_bytes && strcmp(known->zone, node.zone) == 0 &&
        strcmp(known->address, node.address) == 0 && !known->is_displaced) {
        return 0;
    }
    placement->is_stale = true; /* until the commit */
    error = topology->cluster_uid == 0 ? begin_topology(placement) : 0;
    error = error != 0 || !bootstraps ? error : placement__bootstrap(placement, request, &node);
    if (error != 0) {
        return error;
    }
    if (known == NULL) {
        log_event(LOG_INFO, "placement.node_joined", "address=%s", node.address);
        (void)topology_add_node(topology, &node);
        placement__confirm_claim(placement, node.id, json_uint(request->body, "run"));
        /* A node that has just enrolled must not look silent, or its former self would supersede it. */
        (void)note_heartbeat(placement, request->body);
    } else {
        node.mode = has_restarted ? TOPOLOGY_ACTIVE : known->mode;
        node.drained_run_id = known->drained_run_id;
        node.dead = known->dead;
        node.unfit_signals = known->unfit_signals;
        *known = node;
    }
    error = placement__commit(placement);
    return error != 0 ? error : placement__update_hosts(placement);
}

/* ---- the node's disk ---- */

/* After `shardctrler recover`, the topology may be older than the nodes' disks. */
static int reclaim_replicas(struct placement *placement, const struct heartbeat *last)
{
    struct topology *topology = &placement->topology;
    const struct topology_node *node = topology_find_node(topology, last->node_id);
    bool changed = false;
    for (size_t i = 0; i < last->stored.count; i++) {
        const struct topology_replica *stored = &last->stored.items[i].replica;
        const struct group_view *group = cluster_view_group(&placement->view, stored->group_id);
        const struct member_view *member =
            group != NULL ? group_view_member(group, stored->id) : NULL;
        char address[ADDRESS_BYTES_MAX];
        topology_address(node->address, stored->port_offset, address);
        /* The view of a group that has just been retired still shows its members. */
        if (member != NULL && member->is_member && group->is_joined && group->members_committed &&
            strcmp(member->address, address) == 0 &&
            topology_find_replica(topology, stored->group_id, stored->id) == NULL) {
            topology_add_replica(topology, stored);
            changed = true;
        }
        if (stored->id > topology->last_replica_id && stored->id < INT64_MAX / 2) {
            topology->last_replica_id = stored->id;
            changed = true;
        }
        if (stored->group_id > topology->last_group_id && stored->group_id < INT64_MAX / 2) {
            topology->last_group_id = stored->group_id;
            changed = true;
        }
    }
    return changed ? placement__commit(placement) : 0;
}

static json_t *deletions_json(const struct placement *placement, const struct heartbeat *last)
{
    json_t *array = json_array();
    bool is_fresh = clock_now_ns(clock_system()) - placement->view_ns < VIEW_FRESH_NS;
    for (size_t i = 0; is_fresh && i < last->stored.count; i++) {
        const struct topology_replica *stored = &last->stored.items[i].replica;
        if (plan_may_delete(&placement->topology, &placement->view, stored)) {
            (void)json_array_append_new(array, json_pack("{s:I, s:I}", "group",
                                                         (json_int_t)stored->group_id, "id",
                                                         (json_int_t)stored->id));
        }
    }
    return array;
}

/* ---- the reply ---- */

/* gives the value of --peers for a new group. */
static json_t *peers_json(const struct topology *topology, uint64_t group_id)
{
    struct buf text = {0};
    size_t count = 0;
    const struct topology_replica *replicas = topology_group(topology, group_id, &count);
    for (size_t i = 0; i < count; i++) {
        char address[ADDRESS_BYTES_MAX];
        topology_address(topology_find_node(topology, replicas[i].node_id)->address,
                         replicas[i].port_offset, address);
        buf_printf(&text, "%s%" PRIu64 "=%s", i > 0 ? "," : "", replicas[i].id, address);
    }
    json_t *json = json_of_buf(&text);
    buf_deinit(&text);
    return json;
}

static json_t *assignments_json(const struct topology *topology, uint64_t node_id)
{
    json_t *array = json_array();
    for (size_t i = 0; i < topology->replicas.count; i++) {
        const struct topology_replica *replica = &topology->replicas.items[i];
        bool bootstraps = false;
        if (replica->node_id != node_id || !topology_replica_runs(topology, replica, &bootstraps)) {
            continue;
        }
        (void)json_array_append_new(
            array, json_pack("{s:I, s:I, s:i, s:o*}", "group", (json_int_t)replica->group_id, "id",
                             (json_int_t)replica->id, "port", (int)replica->port_offset, "peers",
                             bootstraps ? peers_json(topology, replica->group_id) : NULL));
    }
    return array;
}

json_t *placement__controllers_json(const struct placement *placement)
{
    struct node_status status;
    node_status(placement->options.node, &status);
    json_t *array = json_array();
    for (uint32_t i = 0; i < status.raft.membership.count; i++) {
        const struct raft_member *member = &status.raft.membership.members[i];
        const char *polled = observer_address(placement->observer, 0, member->id);
        (void)json_array_append_new(array, json_pack("{s:I, s:s, s:b}", "id",
                                                     (json_int_t)member->id, "address",
                                                     polled[0] != '\0' ? polled : member->address,
                                                     "leader", member->id == status.raft.id));
    }
    return array;
}

static void add_neighbors(const struct topology *topology, const struct topology_node *node,
                          bool dead, json_t *array)
{
    size_t count = topology->nodes.count;
    for (size_t i = 1; i < count && json_array_size(array) < NEIGHBORS_MAX; i++) {
        const struct topology_node *other =
            &topology->nodes.items[((size_t)(node - topology->nodes.items) + i) % count];
        if (other->dead == dead) {
            (void)json_array_append_new(array, json_string(other->address));
        }
    }
}

/* A node finds the controllers through its neighbors, if they all move while it is down. The list is
 * empty only in a cluster of one node. The live neighbors check whether the node is reachable. */
static void set_neighbors(const struct topology *topology, const struct topology_node *node,
                          json_t *reply)
{
    json_t *array = json_array();
    add_neighbors(topology, node, false, array);
    (void)json_object_set_new(reply, "live_neighbors", json_copy(array));
    add_neighbors(topology, node, true, array);
    (void)json_object_set_new(reply, "neighbors", array);
}

/* A rolling restart must wait until this is empty. */
static json_t *attention_json(const struct placement *placement, const struct heartbeat *last)
{
    for (size_t i = 0; i < last->stored.count; i++) {
        const struct topology_replica *replica = &last->stored.items[i].replica;
        const struct group_view *group = cluster_view_group(&placement->view, replica->group_id);
        const struct member_view *member =
            group != NULL ? group_view_member(group, replica->id) : NULL;
        bool is_current = placement->view_ns >= last->up_since_ns + PLAN_STABLE_MS * NS_PER_MS;
        if (member != NULL && group->is_joined && (member->is_member || group->leader_id == 0) &&
            !(member->caught_up && is_current)) {
            return json_sprintf("its replica of group %" PRIu64 " %s", group->id,
                                group->leader_id == 0 ? "has no leader" : "has not caught up yet");
        }
    }
    return json_string("");
}

int placement__heartbeat(struct placement *placement, struct request *request)
{
    const struct topology *topology = &placement->topology;
    const char *address = json_text(request->body, "address");
    if (json_object_get(request->body, "moved_from") != NULL) {
        return placement__move(placement, request);
    }
    if (!placement__caller_is(request, address)) {
        return placement__refuse(request, ERR_DENIED,
                                 "the certificate does not name the host of %.127s", address);
    }
    /* placement__register decides about a new node, and about another address. */
    const struct topology_node *known =
        topology_find_node(topology, json_uint(request->body, "id"));
    int error = known != NULL && strcmp(known->address, address) == 0
                    ? placement__check_claim(placement, request, known)
                    : 0;
    error = error != 0 ? error : placement__check_records(placement, request, known);
    error = error != 0 ? error : placement__register(placement, request);
    const struct heartbeat *last = error == 0 ? note_heartbeat(placement, request->body) : NULL;
    error = error != 0 ? error : reclaim_replicas(placement, last);
    error = error != 0 ? error : placement__redate_ca(placement, request);
    if (error != 0) {
        return error;
    }
    const struct topology_node *node = topology_find_node(topology, last->node_id);
    bool is_starting = clock_now_ns(clock_system()) - last->up_since_ns < 10 * NS_PER_S &&
                       config_machine_latest_number(placement->options.machine) == 0;
    request->reply = json_pack(
        "{s:s, s:I, s:I, s:o, s:o, s:o, s:o, s:I, s:I, s:i}", "cluster", placement->options.cluster,
        "cluster_uid", (json_int_t)topology->cluster_uid, "instance_id",
        (json_int_t)node_foundation(placement->options.node), "controllers",
        placement__controllers_json(placement), "replicas", assignments_json(topology, node->id),
        "delete", deletions_json(placement, last), "attention", attention_json(placement, last),
        "repair_bytes_per_s", (json_int_t)topology->settings.repair_bytes_per_s,
        "certificate_ttl_ms", (json_int_t)topology->settings.certificate_ttl_ms, "interval_ms",
        is_starting ? INTERVAL_STARTING_MS : INTERVAL_MS);
    if (request->reply == NULL) {
        return placement__refuse(request, ERR_INVALID, "the cluster's name is not valid UTF-8");
    }
    (void)json_object_set_new(request->reply, "yield",
                              json_boolean(placement__must_yield(placement, node)));
    set_neighbors(topology, node, request->reply);
    placement__relay_records(placement, request);
    placement__add_time(placement, request->reply);
    placement__tend_backups(placement, request);
    /* A node must stay alive even if its certificate cannot be renewed. */
    if (json_object_get(request->body, "public_key") != NULL &&
        placement__certify_node(placement, request, node->address) != 0) {
        (void)json_object_set_new(request->reply, "renewal_error", json_string(request->text));
    }
    placement__tend_authority(placement, request, node);
    return 0;
}
