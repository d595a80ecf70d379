/* Creates the controller that replaces those which have lost their majority. It is built in a temporary
 * directory, and one rename completes the step. */
#include "node/recovery/recovery_internal.h"

#include "base/log.h"
#include "base/rng.h"
#include "node/recovery/fence.h"
#include "proto/shard_hash.h"
#include "shardctrler/rebuild/rebuild.h"

#include <inttypes.h>

enum { BUNDLE_BYTES_MAX = 64 * 1024 };

static int read_leaders(const json_t *statuses, struct rebuild *rebuild)
{
    int error = json_array_size(statuses) <= GROUPS_MAX ? 0 : ERR_INVALID;
    for (size_t i = 0; i < json_array_size(statuses) && error == 0; i++) {
        struct buf bytes = {0};
        struct msg_status_response status = {0};
        error = recovery__unhex(json_array_get(statuses, i), &bytes);
        error = error != 0 ? error : msg_status_response_decode(buf_view(&bytes), &status);
        if (error == 0) {
            const struct msg_status_response *previous =
                i > 0 ? &rebuild->leaders.items[i - 1] : NULL;
            if (status.map == NULL && previous != NULL &&
                previous->config_number == status.config_number) {
                status.map = shard_map_ref(previous->map);
            }
            ARRAY_PUSH(&rebuild->leaders, status);
            error =
                status.group_id != 0 && status.cluster_shards <= SHARD_COUNT_MAX ? 0 : ERR_INVALID;
        }
        buf_deinit(&bytes);
    }
    return error;
}

/* Concurrent commands choose the same node, so this check leaves one winner. */
static int check_unchanged(struct agent *agent, struct rebuild *rebuild, const json_t *surveyed)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    bool has_changed = agent->was_in_contact;
    for (size_t i = 0; i < count; i++) {
        char dir[VFS_PATH_BYTES_MAX];
        recovery__replica_dir(agent, replicas[i].name, dir);
        uint64_t instance_id = replicas[i].name.group_id == 0 ? recovery__instance_of(dir) : 0;
        has_changed |= instance_id != 0 && !recovery__has_id(surveyed, replicas[i].name.id);
    }
    if (has_changed) {
        (void)snprintf(rebuild->why, sizeof(rebuild->why),
                       "the controllers have returned, or another command has recovered them");
    }
    return has_changed ? ERR_VERSION_MISMATCH : 0;
}

/* The highest port, because a replica that was just set aside may be assigned its port again. */
static int choose_port(struct agent *agent, struct rebuild *rebuild)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    uint64_t used = 0;
    for (size_t i = supervisor_list(agent->supervisor, replicas); i-- > 0;) {
        used |= UINT64_C(1) << replicas[i].port_offset;
    }
    for (uint32_t port = TOPOLOGY_PORT_TRUNK; port-- > TOPOLOGY_PORT_FIRST;) {
        if ((used >> port & 1) == 0) {
            rebuild->controller.port_offset = port;
            return 0;
        }
    }
    (void)snprintf(rebuild->why, sizeof(rebuild->why), "it has no free port for a controller");
    return ERR_TABLE_FULL;
}

static int install(struct agent *agent, const struct rebuild *rebuild, const json_t *request)
{
    const struct replica_spec spec = {.name = {0, rebuild->controller.id},
                                      .port_offset = rebuild->controller.port_offset};
    int error = fence_prepare(rebuild->to, rebuild->former_instance_id, request);
    return error != 0 ? error : recovery__install(agent, &spec, rebuild->to);
}

static int build(struct agent *agent, struct rebuild *rebuild, const json_t *request)
{
    const struct replica_name survivor = {0, json_uint(request, "id")};
    bool is_aside = json_object_get(request, "aside") != NULL;
    const struct vfs *vfs = vfs_system();
    struct buf trusted = {0};
    int error = check_unchanged(agent, rebuild, json_object_get(request, "surveyed"));
    error = error != 0 ? error : choose_port(agent, rebuild);
    if (error == 0 && agent->security == AGENT_BUILTIN_CA) {
        error = vfs_read_all(vfs, agent->tls.ca, BUNDLE_BYTES_MAX, &trusted);
        buf_append(&trusted, "", 1);
        rebuild->trusted = (const char *)trusted.data;
    }
    if (error == 0 && survivor.id != 0 && !is_aside &&
        !supervisor_interrupt(agent->supervisor, survivor)) {
        error = ERR_NOT_FOUND;
    }
    (void)vfs->remove_tree(vfs->context, rebuild->to);
    error = error != 0 ? error : rebuild_controller(rebuild);
    error = error != 0 ? error : install(agent, rebuild, request);
    (void)vfs->remove_tree(vfs->context, rebuild->to);
    buf_deinit(&trusted);
    return error;
}

int recovery__create_controller(struct agent *agent, struct step *step)
{
    const struct replica_name survivor = {0, json_uint(step->request, "id")};
    uint64_t former = recovery__id(step->request, "instance");
    char from[VFS_PATH_BYTES_MAX];
    char to[VFS_PATH_BYTES_MAX];
    struct roles rules;
    struct rebuild rebuild = {
        .from = survivor.id != 0 ? from : NULL,
        .to = to,
        .cluster_id = cluster_id_of_name(json_text(agent->state, "cluster")),
        .cluster_uid = json_uint(agent->state, "cluster_uid"),
        .former_instance_id = former,
        .instance_id = recover_next_instance(former, rng_seed_from_system()),
        .controller = {.node_id = agent->id},
        .nodes = json_object_get(step->request, "nodes"),
        .lost = json_object_get(step->request, "lost"),
        .rules = &rules,
        .abandons_shards = json_flag(step->request, "abandon_shards"),
    };
    recovery__replica_dir(agent, survivor, from);
    if (recovery__parse_aside(json_text(step->request, "aside"), &(struct replica_spec){0})) {
        recovery__aside_dir(agent, json_text(step->request, "aside"), from);
    }
    int error = recovery__rules(step->request, &rules);
    error = error != 0 ? error : vfs_path(to, agent->dir, "replicas/recovering");
    error = error != 0 ? error : read_leaders(json_object_get(step->request, "leaders"), &rebuild);
    error = error != 0 ? error : build(agent, &rebuild, step->request);
    if (error == 0) {
        char address[ADDRESS_BYTES_MAX];
        topology_address(agent->address, rebuild.controller.port_offset, address);
        recovery__learn_controller(agent, address);
        (void)json_object_update_new(step->reply, json_pack("{s:s, s:b}", "controller", address,
                                                            "new_ca", rebuild.has_new_ca));
        log_event(LOG_WARN, "node.controllers_recovered", "address=%s from=%" PRIu64 " new_ca=%d",
                  address, survivor.id, rebuild.has_new_ca);
    }
    memcpy(step->why, rebuild.why, sizeof(step->why));
    for (size_t i = 0; i < rebuild.leaders.count; i++) {
        msg_status_response_deinit(&rebuild.leaders.items[i]);
    }
    ARRAY_DEINIT(&rebuild.leaders);
    roles_deinit(&rules);
    return error;
}
