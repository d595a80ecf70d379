/* Node.Recover: the steps that `shardkv node recover` requests. The handler passes one call at a time
 * to the main thread, which owns the replicas' processes. */
#include "node/recovery/recovery_internal.h"

#include "base/log.h"
#include "base/vfs/file_lock.h"
#include "node/recovery/fence.h"
#include "proto/methods.h"
#include "raft/replica/storage/damage.h"
#include "raft/replica/storage/identity.h"
#include "server/auth/rules_file.h"

#include <inttypes.h>
#include <unistd.h>

#define LINGER_NS (2 * NS_PER_S)

struct recovery_service {
    recover_encode_fn encode;
    /* Guarded by agent->mutex: */
    bool is_open;
    struct rpc_call *call; /* waits for the main thread; NULL: none */
    json_t *request;
};

void recovery__replica_dir(const struct agent *agent, struct replica_name name,
                           char out[VFS_PATH_BYTES_MAX])
{
    (void)snprintf(out, VFS_PATH_BYTES_MAX, "%.4000s/replicas/%" PRIu64 "-%" PRIu64, agent->dir,
                   name.group_id, name.id);
}

uint64_t recovery__instance_of(const char *dir)
{
    struct identity identity;
    char why[TEXT_BYTES_MAX];
    return identity_load(vfs_system(), dir, &identity, why, sizeof(why)) == 0 ? identity.foundation
                                                                              : 0;
}

/* node.json lists the replica first. After a crash it starts empty. */
int recovery__install(struct agent *agent, const struct replica_spec *spec, const char *from)
{
    const struct vfs *vfs = vfs_system();
    char dir[VFS_PATH_BYTES_MAX];
    recovery__replica_dir(agent, spec->name, dir);
    supervisor_assign(agent->supervisor, spec);
    (void)json_array_append_new(
        json_object_get(agent->state, "replicas"),
        json_pack("{s:I, s:I, s:i}", "group", (json_int_t)spec->name.group_id, "id",
                  (json_int_t)spec->name.id, "port", (int)spec->port_offset));
    if (!agent__save_state(agent) || !json_equal(agent->state, agent->saved_state)) {
        return ERR_IO;
    }
    int error = vfs->rename(vfs->context, from, dir);
    error = error != 0 ? error : vfs_path(dir, agent->dir, "replicas");
    return error != 0 ? error : vfs->sync_dir(vfs->context, dir);
}

void recovery__learn_controller(struct agent *agent, const char *address)
{
    if (agent->controllers != NULL) { /* otherwise agent__move is searching for it */
        controller_client_learn(agent->controllers, address);
    }
}

/* ---- steps that change nothing ---- */

/* Has the signature of auth_read_roles's callback. */
static void keep_newer_rules(void *reply, const struct roles *rules)
{
    if (rules->version >= json_uint(reply, "rules_version")) {
        struct buf bytes = {0};
        roles_encode(rules, &bytes);
        (void)json_object_update_new(reply, json_pack("{s:I, s:o}", "rules_version",
                                                      (json_int_t)rules->version, "rules",
                                                      recovery__hex(buf_view(&bytes))));
        buf_deinit(&bytes);
    }
}

static int describe(struct agent *agent, struct step *step)
{
    static const char *const copied[] = {"nodes", "neighbors", "controllers", "instances"};
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    (void)json_object_set_new(step->reply, "node", agent__describe(agent));
    (void)json_object_set_new(step->reply, "aside", recovery__list_aside(agent));
    (void)json_object_set_new(step->reply, "in_contact", json_boolean(agent->was_in_contact));
    for (size_t i = 0; i < sizeof(copied) / sizeof(copied[0]); i++) {
        (void)json_object_set(step->reply, copied[i], json_object_get(agent->state, copied[i]));
    }
    auth_read_roles(agent__auth(agent), keep_newer_rules, step->reply);
    for (size_t i = 0; i < count; i++) {
        char dir[VFS_PATH_BYTES_MAX];
        struct roles rules;
        roles_init(&rules);
        recovery__replica_dir(agent, replicas[i].name, dir);
        enum rules_file_state state = rules_file_load(vfs_system(), dir, &rules);
        if (state == RULES_FILE_VALID || state == RULES_FILE_OUTDATED) {
            keep_newer_rules(step->reply, &rules);
        }
        roles_deinit(&rules);
    }
    return 0;
}

/* The enrollment port answers even if a certificate has expired. Also reports the running nodes that
 * have a new address, which they cannot register without the controllers. */
static int check_lost(struct agent *agent, struct step *step)
{
    const json_t *lost = json_object_get(step->request, "lost");
    size_t count = json_array_size(lost);
    if (count > TOPOLOGY_NODES_MAX) {
        return ERR_INVALID;
    }
    json_t *moved = fence_moved_nodes(agent->fence);
    size_t total = count + json_array_size(moved);
    struct probe *probes = mem_calloc(total + 1, sizeof(*probes));
    int error = 0;
    for (size_t i = 0; i < total && error == 0; i++) {
        const char *address = json_string_value(i < count ? json_array_get(lost, i)
                                                          : json_array_get(moved, i - count));
        error = address != NULL
                    ? topology_parse_address(bytes_of_string(address), probes[i].address)
                    : ERR_INVALID;
    }
    bool enrolls = agent->security == AGENT_BUILTIN_CA;
    if (error == 0) {
        recovery__probe(enrolls ? agent->plaintext_rpc : agent->rpc,
                        enrolls ? TOPOLOGY_PORT_ENROLL : 0, agent->state, probes, total, NS_PER_S);
    }
    (void)json_array_clear(moved);
    for (size_t i = count; i < total; i++) {
        if (probes[i].error == 0 && probes[i].is_member) {
            (void)json_array_append_new(moved, json_string(probes[i].node));
        }
    }
    (void)json_object_set_new(step->reply, "moved", moved);
    for (size_t i = 0; i < count && error == 0; i++) {
        if (probes[i].error == 0 && probes[i].is_member) {
            error = ERR_EXISTS;
            (void)snprintf(step->why, sizeof(step->why),
                           "it reaches node %.100s, so that node is not lost; repair its network "
                           "or certificate, or switch it off",
                           probes[i].address);
        }
    }
    free(probes);
    return error;
}

/* The replica starts again after the step. */
static int stop_and_read(struct agent *agent, struct step *step, char dir[VFS_PATH_BYTES_MAX],
                         struct recover_survey *out)
{
    const struct replica_name name = {json_uint(step->request, "group"),
                                      json_uint(step->request, "id")};
    const char *aside = json_text(step->request, "aside");
    if (recovery__parse_aside(aside, &(struct replica_spec){0})) {
        recovery__aside_dir(agent, aside, dir);
        (void)json_object_set_new(step->reply, "aside", json_string(aside));
        return recover_survey(vfs_system(), dir, out, step->why, sizeof(step->why));
    }
    recovery__replica_dir(agent, name, dir);
    if (!supervisor_interrupt(agent->supervisor, name)) {
        return ERR_NOT_FOUND;
    }
    int lock = -1;
    if (file_lock_take(dir, "lock", &lock) == ERR_BUSY) {
        (void)snprintf(step->why, sizeof(step->why),
                       "a process of the node's previous run still uses the replica; try again");
        return ERR_BUSY;
    }
    int error = recover_survey(vfs_system(), dir, out, step->why, sizeof(step->why));
    if (lock >= 0) {
        (void)close(lock);
    }
    return error;
}

static int inspect(struct agent *agent, struct step *step)
{
    char dir[VFS_PATH_BYTES_MAX];
    char damage[DAMAGE_REASON_BYTES_MAX];
    struct recover_survey log;
    int error = stop_and_read(agent, step, dir, &log);
    if (error != 0 && error != ERR_NOT_FOUND && error != ERR_CORRUPT) {
        return error; /* it may have the best log */
    }
    bool is_corrupt = error == ERR_CORRUPT || damage_read(vfs_system(), dir, damage) == 0 ||
                      (error != 0 && damage_is_aside(vfs_system(), dir));
    if (is_corrupt || error != 0 || raft_membership_find(&log.members, log.replica_id) == NULL) {
        const char *flaw = is_corrupt ? "is corrupt" : error != 0 ? "is empty" : "is not a member";
        (void)json_object_set_new(step->reply, "flaw", json_string(flaw));
        return 0;
    }
    json_t *voters = json_array();
    for (uint32_t i = 0; i < log.members.count; i++) {
        const struct raft_member *member = &log.members.members[i];
        if (member->role == RAFT_VOTER) {
            (void)json_array_append_new(voters,
                                        json_pack("{s:I, s:I}", "id", (json_int_t)member->id,
                                                  "incarnation", (json_int_t)member->incarnation));
        }
    }
    (void)json_object_update_new(
        step->reply,
        json_pack("{s:I, s:I, s:I, s:I, s:I, s:b, s:b, s:o}", "instance",
                  (json_int_t)log.foundation, "former", (json_int_t)log.members.former,
                  "incarnation", (json_int_t)log.incarnation, "term", (json_int_t)log.last.term,
                  "index", (json_int_t)log.last.index, "reverted", log.is_reverted, "split",
                  log.is_split, "voters", voters));
    return 0;
}

/* ---- steps that change the node ---- */

static int force(struct agent *agent, struct step *step)
{
    char dir[VFS_PATH_BYTES_MAX];
    struct recover_survey log;
    int error = stop_and_read(agent, step, dir, &log);
    if (error != 0) {
        return error;
    }
    if (log.group_id == 0 || log.foundation != recovery__id(step->request, "instance") ||
        log.last.index != json_uint(step->request, "index")) {
        (void)snprintf(step->why, sizeof(step->why),
                       "group %" PRIu64 " has changed since it was inspected", log.group_id);
        return ERR_VERSION_MISMATCH;
    }
    error =
        json_object_get(step->request, "aside") != NULL ? recovery__take_back(agent, step, dir) : 0;
    error = error != 0 ? error : fence_prepare(dir, log.foundation, step->request);
    error = error != 0
                ? error
                : recover_replica(dir, agent->recovery->encode, step->why, sizeof(step->why));
    if (error == 0) {
        log_event(LOG_WARN, "node.group_recovered",
                  "group=%" PRIu64 " replica=%" PRIu64 " last_index=%" PRIu64, log.group_id,
                  log.replica_id, log.last.index);
    }
    return error;
}

/* A recovered replica serves nothing until the controllers confirm its access rules. If they are lost
 * too, the survivors' newest rules take their place. */
static int confirm_rules(struct agent *agent, struct step *step)
{
    const struct replica_name name = {json_uint(step->request, "group"),
                                      json_uint(step->request, "id")};
    char dir[VFS_PATH_BYTES_MAX];
    struct roles rules;
    struct roles stored;
    roles_init(&stored);
    recovery__replica_dir(agent, name, dir);
    int error = recovery__rules(step->request, &rules);
    if (error == 0 && rules_file_load(vfs_system(), dir, &stored) != RULES_FILE_VALID) {
        error = supervisor_interrupt(agent->supervisor, name)
                    ? rules_file_save(vfs_system(), dir, &rules)
                    : ERR_NOT_FOUND;
    }
    roles_deinit(&rules);
    roles_deinit(&stored);
    return error;
}

static int follow(struct agent *agent, struct step *step)
{
    const char *address = json_text(step->request, "controller");
    if (strlen(address) >= ADDRESS_BYTES_MAX || parse_address(address) != 0) {
        return ERR_INVALID;
    }
    recovery__learn_controller(agent, address);
    (void)json_object_set_new(step->reply, "in_contact", json_boolean(agent->was_in_contact));
    return 0;
}

/* ---- calls ---- */

static int execute(struct agent *agent, struct step *step)
{
    static const struct {
        const char *name;
        int (*run)(struct agent *agent, struct step *step);
    } steps[] = {
        {"describe", describe},
        {"check-lost", check_lost},
        {"inspect", inspect},
        {"force", force},
        {"confirm-rules", confirm_rules},
        {"create-controller", recovery__create_controller},
        {"follow", follow},
    };
    uint64_t cluster_uid = json_uint(agent->state, "cluster_uid");
    if (cluster_uid == 0 || cluster_uid != json_uint(step->request, "cluster_uid")) {
        return ERR_WRONG_CLUSTER;
    }
    if (strcmp(recovery__registered_address(agent->state), agent->address) != 0) {
        (void)snprintf(step->why, sizeof(step->why), "it has a new address; start it at %.127s",
                       recovery__registered_address(agent->state));
        return ERR_INVALID;
    }
    fence_enforce(agent->fence, json_object_get(step->request, "records"));
    for (size_t i = 0; i < sizeof(steps) / sizeof(steps[0]); i++) {
        if (strcmp(steps[i].name, json_text(step->request, "step")) == 0) {
            int error = steps[i].run(agent, step);
            fence_enforce(agent->fence, NULL);
            (void)json_object_set_new(step->reply, "records", fence_records(agent->fence));
            return error;
        }
    }
    return ERR_UNSUPPORTED;
}

/* True: it has served a call, and more are likely. */
static bool serve(struct agent *agent)
{
    struct recovery_service *service = agent->recovery;
    pthread_mutex_lock(&agent->mutex);
    struct rpc_call *call = service->call;
    json_t *request = service->request;
    bool is_open = service->is_open;
    service->call = NULL;
    pthread_mutex_unlock(&agent->mutex);
    if (call == NULL) {
        return false;
    }
    struct step step = {.request = request, .reply = json_object()};
    int error = is_open ? execute(agent, &step) : ERR_SHUTDOWN;
    json_reply(call, &(struct json_reply){.method = METHOD_NODE_RECOVER,
                                          .error = error,
                                          .text = step.why,
                                          .body = step.reply});
    bool is_last = strcmp(json_text(request, "step"), "follow") == 0;
    json_decref(request);
    return error == 0 && !is_last;
}

static void handle_recover(void *context, struct rpc_call *call, struct bytes bytes,
                           struct blob *owner)
{
    (void)owner;
    struct agent *agent = context;
    struct recovery_service *service = agent->recovery;
    struct json_request parsed = {.method = METHOD_NODE_RECOVER,
                                  .bytes_max = RPC_MESSAGE_BYTES_MAX};
    int error = json_request_parse(bytes, &parsed);
    pthread_mutex_lock(&agent->mutex);
    error = error == 0 && (!service->is_open || service->call != NULL) ? ERR_BUSY : error;
    if (error == 0) {
        service->call = call;
        service->request = parsed.body;
    }
    pthread_mutex_unlock(&agent->mutex);
    if (error == 0) {
        agent__wake();
    } else {
        json_decref(parsed.body);
        const char *text = error == ERR_BUSY ? "it is starting or busy; see its log" : parsed.text;
        json_reply(call, &(struct json_reply){.error = error, .text = text});
    }
}

/* ---- life cycle ---- */

static void set_open(struct agent *agent, bool is_open)
{
    pthread_mutex_lock(&agent->mutex);
    agent->recovery->is_open = is_open;
    pthread_mutex_unlock(&agent->mutex);
}

void recovery_create(struct agent *agent, recover_encode_fn encode)
{
    agent->recovery = mem_calloc(1, sizeof(*agent->recovery));
    agent->recovery->encode = encode;
    agent->fence = fence_create(agent);
}

int recovery_add_methods(struct agent *agent, struct rpc_server *server)
{
    int error = rpc_server_add_unary(server, METHOD_NODE_RECOVER, handle_recover, agent);
    return error != 0 ? error : fence_add_methods(agent->fence, server);
}

void recovery_start(struct agent *agent)
{
    fence_start(agent->fence);
}

void recovery_tend(struct agent *agent)
{
    set_open(agent, true);
    fence_tend(agent->fence);
    /* Without controllers, each heartbeat blocks until its deadline, and would delay each step. */
    uint64_t until_ns = 0;
    do {
        if (serve(agent) && !agent->was_in_contact) {
            until_ns = clock_now_ns(clock_system()) + LINGER_NS;
        }
    } while (clock_now_ns(clock_system()) < until_ns && agent__wait(agent, LINGER_NS / 10));
}

void recovery_stop(struct agent *agent)
{
    set_open(agent, false);
    (void)serve(agent);
    fence_stop(agent->fence);
}

void recovery_destroy(struct agent *agent)
{
    fence_destroy(agent->fence);
    free(agent->recovery);
}
