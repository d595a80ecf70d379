/* Controller.ChangeNodes: the operator's commands. Each changes the topology entirely or not at all. */
#include "shardctrler/placement/authority.h"

#include <inttypes.h>
#include <strings.h>

/* ---- nodes ---- */

/* A name is a node's address, or its host if no other node shares that. */
static bool is_named(const struct topology_node *node, const char *name)
{
    char host[ADDRESS_BYTES_MAX];
    topology_host(node->address, host);
    return strcasecmp(node->address, name) == 0 || strcasecmp(host, name) == 0;
}

static int check_name(const struct topology *topology, struct request *request, const char *name)
{
    const char *address = NULL;
    for (size_t i = 0; name != NULL && i < topology->nodes.count; i++) {
        const struct topology_node *node = &topology->nodes.items[i];
        if (is_named(node, name) && address != NULL && strcmp(address, node->address) != 0) {
            return placement__refuse(request, ERR_INVALID,
                                     "several nodes run on %.100s; add the port", name);
        }
        address = is_named(node, name) ? node->address : address;
    }
    if (address == NULL) {
        return placement__refuse(request, ERR_NOT_FOUND,
                                 "there is no node '%.100s'; see 'shardctl node list'",
                                 name != NULL ? name : "");
    }
    (void)json_array_append_new(json_object_get(request->reply, "nodes"), json_string(address));
    return 0;
}

static int set_mode_of(struct placement *placement, struct request *request, size_t index,
                       enum topology_mode mode)
{
    struct topology_node *node = &placement->topology.nodes.items[index];
    const struct heartbeat *last = placement__find_heartbeat(placement, node->id);
    if (mode == TOPOLOGY_DRAINED && node->mode == TOPOLOGY_REMOVING) {
        return 0; /* it is emptied anyway */
    }
    if (last == NULL && placement->view.nodes[index].silent_ms < PLAN_SILENT_MS) {
        return ERR_BUSY; /* a new leader does not know yet whether the node is alive */
    }
    if (mode == TOPOLOGY_DRAINED && last == NULL) {
        return placement__refuse(request, ERR_INVALID,
                                 "node %s is silent, so there is nothing to drain", node->address);
    }
    node->mode = mode;
    node->drained_run_id = mode == TOPOLOGY_DRAINED ? last->run_id : 0;
    return 0;
}

/* A silent node may go even if too few remain: its copies are lost anyway. */
static int check_remaining(const struct placement *placement, struct request *request,
                           bool removes_live_node)
{
    const struct topology *topology = &placement->topology;
    uint32_t staying = 0;
    for (size_t i = 0; i < topology->nodes.count; i++) {
        const struct topology_node *node = &topology->nodes.items[i];
        staying += node->mode != TOPOLOGY_REMOVING && !node->dead;
    }
    bool is_needed = topology->replicas.count > 0 || topology->settings.adopts;
    if (is_needed && staying == 0) {
        return placement__refuse(request, ERR_INVALID, "this would leave no node; add one first");
    }
    if (is_needed && removes_live_node && staying < topology->settings.replicas) {
        return placement__refuse(request, ERR_INVALID,
                                 "only %u node%s would remain for %u replicas; add a node, or run "
                                 "'shardctl node set --replicas=%d'",
                                 staying, staying == 1 ? "" : "s", topology->settings.replicas,
                                 staying >= 3 ? 3 : 1);
    }
    return 0;
}

static int set_mode(struct placement *placement, struct request *request, enum topology_mode mode)
{
    struct topology *topology = &placement->topology;
    const json_t *names = json_object_get(request->body, "nodes");
    bool has_live_node = false;
    int error = json_array_size(names) > 0 ? 0 : check_name(topology, request, NULL);
    (void)json_object_set_new(request->reply, "nodes", json_array());
    for (size_t k = 0; k < json_array_size(names) && error == 0; k++) {
        const char *name = json_string_value(json_array_get(names, k));
        error = check_name(topology, request, name);
        for (size_t i = 0; i < topology->nodes.count && error == 0; i++) {
            const struct topology_node *node = &topology->nodes.items[i];
            if (is_named(node, name)) {
                has_live_node |= node->mode != TOPOLOGY_REMOVING && !node->dead &&
                                 placement->view.nodes[i].silent_ms < PLAN_SILENT_MS;
                error = set_mode_of(placement, request, i, mode);
            }
        }
    }
    return error == 0 && mode == TOPOLOGY_REMOVING
               ? check_remaining(placement, request, has_live_node)
               : error;
}

/* ---- jobs ---- */

static int control_jobs(struct placement *placement, struct request *request, const char *action)
{
    struct topology *topology = &placement->topology;
    uint64_t id = json_uint(request->body, "job");
    bool pauses = strcmp(action, "pause") == 0;
    bool steps = strcmp(action, "step") == 0;
    bool is_found = id == 0 && !steps;
    if (!pauses && !steps && id != 0 && topology->settings.paused) {
        return placement__refuse(request, ERR_INVALID,
                                 "all jobs are paused; resume them all, or advance this one with "
                                 "'shardctl node step %" PRIu64 "'",
                                 id);
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        struct topology_job *job = &topology->jobs.items[i];
        if (job->id != id && (id != 0 || steps)) {
            continue;
        }
        is_found = true;
        job->single_step = steps;
        job->paused = pauses ? job->paused || id != 0 : steps && !topology->settings.paused;
    }
    if (id == 0 && !steps) {
        topology->settings.paused = pauses;
    }
    return is_found
               ? 0
               : placement__refuse(request, ERR_NOT_FOUND,
                                   "job %" PRIu64 " is not in progress; see 'shardctl node jobs'",
                                   id);
}

/* ---- tokens and adoption ---- */

static int add_token(struct topology *topology, struct request *request)
{
    uint64_t now_ms = placement__wall_ms();
    uint64_t ttl_ms = json_uint(request->body, "ttl_ms");
    struct join_key key;
    if (topology->ca_key.size == 0) {
        return placement__refuse(request, ERR_UNSUPPORTED,
                                 "this cluster has no built-in CA, so nodes join without a token");
    }
    if (!join_key_parse(json_text(request->body, "token_key"), &key) || ttl_ms == 0 ||
        ttl_ms > ISSUER_TTL_MS_MAX) {
        return placement__refuse(request, ERR_INVALID, "the token or its TTL is invalid");
    }
    /* Expired tokens are kept while there is space, for a better error message. */
    for (size_t i = topology->tokens.count; i-- > 0;) {
        const struct topology_token *token = &topology->tokens.items[i];
        if (memcmp(token->key, key.bytes, sizeof(key.bytes)) == 0 ||
            (topology->tokens.count == TOPOLOGY_TOKENS_MAX &&
             placement__token_has_expired(token))) {
            ARRAY_REMOVE(&topology->tokens, i);
        }
    }
    if (topology->tokens.count == TOPOLOGY_TOKENS_MAX) {
        return placement__refuse(request, ERR_TABLE_FULL,
                                 "%d join tokens are valid already; reuse one, or run 'shardctl "
                                 "node revoke-tokens'",
                                 TOPOLOGY_TOKENS_MAX);
    }
    struct topology_token token = {.expires_ms = now_ms + ttl_ms, .created_ms = now_ms};
    memcpy(token.key, key.bytes, sizeof(token.key));
    ARRAY_PUSH(&topology->tokens, token);
    (void)json_object_set_new(request->reply, "expires_at_ms",
                              json_integer((json_int_t)token.expires_ms));
    return 0;
}

static int adopt(struct placement *placement, struct request *request)
{
    struct topology *topology = &placement->topology;
    uint32_t count = 0;
    for (size_t i = 0; i < topology->nodes.count; i++) {
        count +=
            !topology->nodes.items[i].dead && topology->nodes.items[i].mode != TOPOLOGY_REMOVING;
    }
    if (count < topology->settings.replicas) {
        return placement__refuse(request, ERR_INVALID,
                                 "%u of the %u nodes needed for the replicas %s joined; start the "
                                 "others first",
                                 count, topology->settings.replicas, count == 1 ? "has" : "have");
    }
    for (uint32_t i = 0; i < placement->config->group_count; i++) {
        const struct group_view *group =
            cluster_view_group(&placement->view, placement->config->groups[i].id);
        const struct msg_status_response *leader =
            group != NULL ? observer_status(placement->observer, group->id, group->leader_id)
                          : NULL;
        if (leader != NULL && leader->level < NODE_LEVEL_V0_3) {
            return placement__refuse(request, ERR_UNSUPPORTED,
                                     "group %" PRIu64 " is not upgraded: upgrade all servers, then "
                                     "run 'shardctl upgrade finish'",
                                     group->id);
        }
    }
    topology->settings.adopts = true;
    return 0;
}

static int execute(struct placement *placement, struct request *request, const char *action)
{
    struct topology *topology = &placement->topology;
    static const char *const modes[] = {[TOPOLOGY_ACTIVE] = "activate",
                                        [TOPOLOGY_DRAINED] = "drain",
                                        [TOPOLOGY_REMOVING] = "remove"};
    for (size_t i = 0; i < sizeof(modes) / sizeof(modes[0]); i++) {
        if (strcmp(action, modes[i]) == 0) {
            return set_mode(placement, request, (enum topology_mode)i);
        }
    }
    if (strcmp(action, "pause") == 0 || strcmp(action, "resume") == 0 ||
        strcmp(action, "step") == 0) {
        return control_jobs(placement, request, action);
    }
    if (strcmp(action, "set") == 0) {
        const char *problem = settings_apply(&topology->settings, request->body);
        return problem == NULL ? 0 : placement__refuse(request, ERR_INVALID, "%s", problem);
    }
    if (strcmp(action, "schedule-backups") == 0) {
        return placement__schedule_backups(placement, request);
    }
    if (strcmp(action, "token") == 0) {
        int error = placement__check_time(placement);
        if (error == 0 && topology->ca_key.size > 0) {
            error = authority_check_in_use(placement, request);
        }
        return error != 0 ? error : add_token(topology, request);
    }
    if (strcmp(action, "revoke-tokens") == 0) {
        topology->tokens.count = 0;
        return 0;
    }
    if (strcmp(action, "adopt") == 0) {
        return adopt(placement, request);
    }
    return placement__refuse(request, ERR_UNSUPPORTED, "this version has no such node command");
}

int placement__change_nodes(struct placement *placement, struct request *request)
{
    placement__observe(placement);
    placement->is_stale = true; /* a refusal discards partial changes */
    request->reply = json_object();
    int error = execute(placement, request, json_text(request->body, "action"));
    return error != 0 ? error : placement__commit(placement);
}
