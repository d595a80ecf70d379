/* The node's side of Controller.Heartbeat. A node runs every replica that it stores, also without
 * contact, and deletes one only when the controllers name it. */
#include "node/agent_internal.h"

#include "base/backoff.h"
#include "base/log.h"
#include "base/node/self_report.h"
#include "base/rng.h"
#include "node/recovery/fence.h"
#include "proto/methods.h"
#include "server/server_room.h"

#include <inttypes.h>
#include <sys/statvfs.h>

#define HEARTBEAT_NS    (2 * NS_PER_S)
#define RETRY_NS        (200 * NS_PER_MS)
#define REFUSED_NS      (2 * NS_PER_S)
#define INTERVAL_MAX_NS NS_PER_S
#define FREE_BYTES_MIN  ((uint64_t)4 << 20) /* also without a reserve */
#define RENEWAL_MAX_NS  (60 * NS_PER_S)
#define RELOAD_NS       (10 * NS_PER_S) /* for all replicas to load a renewed certificate */
enum { ADDRESSES_MAX = 32, CLOCK_SKEW_MS = 3600 * 1000 };

static json_t *replicas_json(struct agent *agent, bool with_bytes)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    json_t *array = json_array();
    for (size_t i = 0; i < count; i++) {
        const struct replica_status *replica = &replicas[i];
        (void)json_array_append_new(
            array,
            json_pack("{s:I, s:I, s:i, s:o*}", "group", (json_int_t)replica->name.group_id, "id",
                      (json_int_t)replica->name.id, "port", (int)replica->port_offset, "bytes",
                      with_bytes ? json_integer((json_int_t)replica->disk_bytes) : NULL));
    }
    return array;
}

json_t *agent__describe(struct agent *agent)
{
    const struct agent_settings *settings = &agent->settings;
    struct statvfs disk = {0};
    (void)statvfs(agent->dir, &disk); /* a disk that fails counts as full */
    uint64_t free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
    uint64_t reserve = server_room_reserve(supervisor_disk_reserve(agent->supervisor),
                                           (uint64_t)disk.f_blocks * disk.f_frsize);
    /* With the margin that a replica needs to resume its writes. */
    bool is_full = free_bytes < FREE_BYTES_MIN ||
                   server_room_judge(free_bytes, reserve, NODE_ROOM_LITTLE) != NODE_ROOM_ENOUGH;
    return json_pack("{s:I, s:I, s:s, s:s, s:i, s:I, s:s, s:I, s:b, s:I, s:o, s:o*}", "id",
                     (json_int_t)agent->id, "run", (json_int_t)agent->run_id, "address",
                     agent->address, "zone", settings->zone != NULL ? settings->zone : "", "cores",
                     (int)agent->cores, "memory_bytes", (json_int_t)settings->memory_bytes,
                     "version", SHARDKV_VERSION, "disk_free_bytes",
                     (json_int_t)(free_bytes & INT64_MAX), "disk_full", is_full, "cluster_uid",
                     (json_int_t)json_uint(agent->state, "cluster_uid"), "replicas",
                     replicas_json(agent, true), "vitals", agent__vitals(agent, reserve));
}

/* ---- finding the controllers ---- */

struct addresses {
    struct buf text;
    size_t count;
};

static bool is_address(const char *text)
{
    return text != NULL && strlen(text) < ADDRESS_BYTES_MAX && strchr(text, ',') == NULL &&
           parse_address(text) == 0;
}

/* One invalid address from the controllers must not keep the node from starting. */
static void add_address(const struct agent *agent, struct addresses *list, const char *address)
{
    if (is_address(address) && list->count < ADDRESSES_MAX &&
        strcmp(address, agent->address) != 0) {
        buf_printf(&list->text, "%s%s", list->count++ > 0 ? "," : "", address);
    }
}

bool agent__connect(struct agent *agent)
{
    struct addresses list = {0};
    const json_t *replicas = json_object_get(agent->state, "replicas");
    const json_t *controllers = json_object_get(agent->state, "controllers");
    const json_t *neighbors = json_object_get(agent->state, "neighbors");
    for (size_t i = 0; i < json_array_size(replicas); i++) {
        const json_t *replica = json_array_get(replicas, i);
        char address[ADDRESS_BYTES_MAX];
        topology_address(agent->address, (uint32_t)json_uint(replica, "port"), address);
        add_address(agent, &list, json_uint(replica, "group") == 0 ? address : NULL);
    }
    /* Until a bootstrap is complete, the only controller is this node's. */
    if (json_object_get(agent->state, "bootstrap") == NULL) {
        for (size_t i = 0; i < json_array_size(controllers); i++) {
            add_address(agent, &list, json_text(json_array_get(controllers, i), "address"));
        }
        for (size_t i = 0; i < json_array_size(neighbors); i++) {
            add_address(agent, &list, json_string_value(json_array_get(neighbors, i)));
        }
        for (uint32_t i = 0; i < agent->settings.join_count; i++) {
            add_address(agent, &list, agent->settings.join[i]);
        }
    }
    buf_append(&list.text, "", 1);
    char why[512] = "";
    struct controller_client *client = NULL;
    int error = controller_client_create(agent->rpc, clock_system(), (const char *)list.text.data,
                                         0, rng_seed_from_system(), &client, why, sizeof(why));
    buf_deinit(&list.text);
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_USAGE, "no other node is known; list some in --join (%s)",
                    why);
        return false;
    }
    pthread_mutex_lock(&agent->mutex);
    agent->controllers = client;
    pthread_mutex_unlock(&agent->mutex);
    return true;
}

/* ---- replicas ---- */

static struct replica_name name_of(const json_t *replica)
{
    return (struct replica_name){json_uint(replica, "group"), json_uint(replica, "id")};
}

static void assign(struct agent *agent, const json_t *replicas)
{
    const json_t *bootstrap = json_object_get(agent->state, "bootstrap");
    bool is_first = bootstrap != NULL && json_uint(agent->state, "cluster_uid") == 0;
    char peers[ADDRESS_BYTES_MAX + 2] = "1=";
    topology_address(agent->address, TOPOLOGY_PORT_FIRST, peers + 2);
    supervisor_configure(agent->supervisor, json_text(agent->state, "cluster"),
                         json_uint(agent->state, "repair_bytes_per_s"));
    for (size_t i = 0; i < json_array_size(replicas); i++) {
        const json_t *replica = json_array_get(replicas, i);
        uint64_t port = json_uint(replica, "port");
        const struct replica_spec spec = {
            .name = name_of(replica),
            .port_offset = (uint32_t)port,
            .peers = is_first ? peers : json_string_value(json_object_get(replica, "peers")),
            .shard_count = (uint32_t)json_uint(bootstrap, "shards"),
        };
        if (port >= TOPOLOGY_PORT_FIRST && port < TOPOLOGY_PORT_END && spec.name.id != 0) {
            supervisor_assign(agent->supervisor, &spec);
        }
    }
}

void agent__resume_replicas(struct agent *agent)
{
    assign(agent, json_object_get(agent->state, "replicas"));
}

/* A replica is in node.json before its process first starts. */
static void follow(struct agent *agent, const json_t *reply)
{
    static const char *const kept[] = {"cluster", "cluster_uid", "controllers", "neighbors",
                                       "repair_bytes_per_s"};
    for (size_t i = 0; i < sizeof(kept) / sizeof(kept[0]); i++) {
        (void)json_object_set_new(agent->state, kept[i],
                                  json_deep_copy(json_object_get(reply, kept[i])));
    }
    /* The reply has `nodes` only if they have changed. */
    if (json_uint(reply, "nodes_crc") != json_uint(agent->state, "nodes_crc")) {
        (void)json_object_del(agent->state, "nodes");
        (void)json_object_update_new(agent->state,
                                     json_pack("{s:I, s:o*}", "nodes_crc",
                                               (json_int_t)json_uint(reply, "nodes_crc"), "nodes",
                                               json_deep_copy(json_object_get(reply, "nodes"))));
    }
    (void)json_object_del(agent->state, "bootstrap");
    assign(agent, json_object_get(reply, "replicas"));
    const json_t *deletions = json_object_get(reply, "delete");
    for (size_t i = 0; i < json_array_size(deletions); i++) {
        supervisor_delete(agent->supervisor, name_of(json_array_get(deletions, i)));
    }
    (void)json_object_set_new(agent->state, "replicas", replicas_json(agent, false));
}

/* ---- certificates ---- */

/* A clock that is behind also makes a certificate look too long, and its replacement would be expired
 * for the clients. So it is shortened only for a new setting, or if it is a decade too long. */
static bool is_too_long(struct agent *agent, uint64_t left_ms, uint64_t now_ms)
{
    uint64_t ttl_ms = agent->certificate_ttl_ms;
    if (ttl_ms == 0 || now_ms < ISSUER_CLOCK_SET_MS) {
        return false;
    }
    if (left_ms <= ttl_ms + CLOCK_SKEW_MS) {
        (void)json_object_set_new(agent->state, "certificate_ttl_ms",
                                  json_integer((json_int_t)ttl_ms));
        return false;
    }
    return json_uint(agent->state, "certificate_ttl_ms") != ttl_ms ||
           left_ms > ttl_ms + ISSUER_TTL_MS_MAX;
}

/* Renewal begins after a third of the lifetime. The time may jump, so every heartbeat checks. */
static void request_renewal(struct agent *agent, json_t *body)
{
    if (agent->security != AGENT_BUILTIN_CA) {
        return;
    }
    const struct issuer_summary certificate = agent__read_certificate(agent);
    uint64_t now_ms = node_link_time_ms(clock_system());
    bool is_valid = certificate.starts_ms <= now_ms && now_ms < certificate.expires_ms;
    uint64_t left_ms = is_valid ? certificate.expires_ms - now_ms : 0;
    (void)json_object_set_new(body, "certified_until_ms",
                              json_integer((json_int_t)certificate.expires_ms));
    if (left_ms > agent->certificate_ttl_ms / 3 * 2 && !is_too_long(agent, left_ms, now_ms)) {
        agent->renewal_count = 0;
        self_report_clear(SELF_FAULT_RENEWAL);
        agent->certificate_due_ns = 0;
    } else if (clock_now_ns(clock_system()) >= agent->certificate_due_ns) {
        (void)json_object_set_new(body, "public_key", agent__public_key(agent));
    }
}

static void take_time(struct agent *agent, const json_t *reply)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    if (!json_flag(reply, "all_certified") || agent->uncertified_ns == 0) {
        agent->uncertified_ns = now_ns;
    }
    /* First, because the new time may make all certificates expire. */
    node_link_set_all_certified(now_ns - agent->uncertified_ns >= RELOAD_NS);
    if (json_uint(reply, "cluster_time_ms") != 0) {
        node_link_set_time(json_uint(reply, "cluster_time_ms"));
    }
}

static void take_certificate(struct agent *agent, const json_t *reply)
{
    if (agent->certificate_ttl_ms != json_uint(reply, "certificate_ttl_ms")) {
        agent->certificate_ttl_ms = json_uint(reply, "certificate_ttl_ms");
        agent->certificate_due_ns = 0;
    }
    const char *problem = json_text(reply, "renewal_error");
    if (json_object_get(reply, "certificate") != NULL) {
        int error = agent__save_certificate(agent, reply);
        problem = error != 0 ? err_text(error) : "";
    }
    if (json_object_get(reply, "certificate") != NULL || problem[0] != '\0') {
        agent->certificate_due_ns = clock_now_ns(clock_system()) +
                                    backoff_delay(NS_PER_S, RENEWAL_MAX_NS, agent->renewal_count++);
    }
    if (problem[0] != '\0') {
        log_event(LOG_ERROR, "node.certificate_not_renewed", "text=\"%s\"", problem);
        self_report_fault(SELF_FAULT_RENEWAL,
                          "cannot renew its certificate (%.200s); correct that before it expires",
                          problem);
    } else if (json_object_get(reply, "certificate") != NULL) {
        self_report_clear(SELF_FAULT_RENEWAL);
    }
}

/* ---- heartbeats ---- */

static void report_condition(struct agent *agent, const json_t *reply, const json_t *faults)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    for (size_t i = 0; i < count; i++) {
        if (!replicas[i].is_running && replicas[i].exit_code != 0) {
            agent__set_problem(
                agent, NULL, "replica %" PRIu64 " of group %" PRIu64 " exited with code %d",
                replicas[i].name.id, replicas[i].name.group_id, replicas[i].exit_code);
            return;
        }
    }
    /* A rolling restart must stop at a gateway that does not come back. */
    const json_t *first = json_array_get(faults, 0);
    agent__set_problem(agent, NULL, "%s",
                       strcmp(json_text(first, "kind"), "gateway") == 0
                           ? json_text(first, "text")
                           : json_text(reply, "attention"));
}

static uint64_t take_failure(struct agent *agent, int error, const char *text)
{
    bool is_refused = error == ERR_DENIED || error == ERR_NOT_FOUND || error == ERR_WRONG_CLUSTER;
    pthread_mutex_lock(&agent->mutex);
    agent->is_refused = is_refused;
    pthread_mutex_unlock(&agent->mutex);
    agent->was_in_contact = false;
    if (agent__report_dates(agent)) {
        return INTERVAL_MAX_NS;
    }
    if (!is_refused) {
        bool may_be_lost = json_uint(agent->state, "cluster_uid") != 0 && error != ERR_UNSUPPORTED;
        agent__set_problem(
            agent, "node.no_contact", "no contact with the controllers%s: %s",
            may_be_lost ? " (if their nodes are lost, run 'shardkv node recover')" : "", text);
    } else if (json_uint(agent->state, "cluster_uid") != 0 || agent->security != AGENT_OWN_CA) {
        agent__set_problem(agent, "node.refused",
                           "the cluster refuses this node. If it was removed or is a copy, stop "
                           "it. The reason: %s",
                           text);
    } else {
        agent__set_problem(agent, "node.refused",
                           "the cluster refuses this node; with your own CA, run 'shardctl user "
                           "add HOST --role=node'. The reason: %s",
                           text);
    }
    return is_refused && json_uint(agent->state, "cluster_uid") != 0 ? REFUSED_NS : RETRY_NS;
}

/* Controllers of 0.3 do not name their version, but only they omit the live neighbors. */
static int check_version(struct json_call *call)
{
    if (json_object_get(call->reply, "neighbors") == NULL ||
        json_object_get(call->reply, "live_neighbors") != NULL) {
        return 0;
    }
    json_decref(call->reply);
    (void)snprintf(call->text, sizeof(call->text),
                   "they run version 0.3; stop all nodes, then start them all with version %s",
                   SHARDKV_VERSION);
    return ERR_UNSUPPORTED;
}

/* With such a reply, the node would lose its bootstrap request or its certificate, or never pause. */
static int check_complete(struct json_call *call)
{
    const json_t *reply = call->reply;
    bool has_files =
        json_text(reply, "certificate")[0] != '\0' && json_text(reply, "ca")[0] != '\0';
    if (json_uint(reply, "cluster_uid") != 0 && json_uint(reply, "interval_ms") != 0 &&
        (has_files || json_object_get(reply, "certificate") == NULL)) {
        return 0;
    }
    json_decref(call->reply);
    (void)snprintf(call->text, sizeof(call->text), "the response is incomplete");
    return ERR_PROTOCOL;
}

/* After `recover`, the old controllers may return with a majority of their own. They would replace
 * and delete the recovered replicas, so a node never returns to controllers that it has left. */
static int check_instance(struct agent *agent, struct json_call *call)
{
    json_t *instance = json_object_get(call->reply, "instance_id");
    if (!json_is_array(json_object_get(agent->state, "instances"))) {
        (void)json_object_set_new(agent->state, "instances", json_array());
    }
    json_t *seen = json_object_get(agent->state, "instances");
    size_t count = json_array_size(seen);
    size_t index = 0;
    while (index < count && !json_equal(json_array_get(seen, index), instance)) {
        index++;
    }
    if (index == count && json_integer_value(instance) != 0) {
        (void)json_array_append_new(seen, json_copy(instance));
    }
    if (index + 1 >= count) {
        return 0;
    }
    json_decref(call->reply);
    (void)snprintf(call->text, sizeof(call->text),
                   "the controllers from before a recovery answer; switch off their machines");
    controller_client_skip(agent->controllers);
    return ERR_UNAVAILABLE;
}

/* Identifies one heartbeat in the answer to Node.Probe. A clone may draw the same random numbers, but
 * not in the same nanosecond. */
static json_t *next_nonce(struct agent *agent)
{
    uint64_t nonce = (rng_seed_from_system() + clock_now_ns(clock_system())) & INT64_MAX;
    pthread_mutex_lock(&agent->mutex);
    agent->nonces[agent->heartbeat_count++ % PROBE_NONCES] = nonce;
    pthread_mutex_unlock(&agent->mutex);
    return json_integer((json_int_t)nonce);
}

static uint64_t exchange(struct agent *agent, json_t *faults)
{
    supervisor_measure(agent->supervisor);
    struct json_call call = {.method = METHOD_CONTROLLER_HEARTBEAT,
                             .body = agent__describe(agent),
                             .deadline_ns = clock_now_ns(clock_system()) + HEARTBEAT_NS};
    agent__describe_trust(agent, call.body);
    (void)json_object_set_new(call.body, "backups", node_backups_report(agent->backups));
    (void)json_object_set(call.body, "faults", faults);
    (void)json_object_set(call.body, "bootstrap", json_object_get(agent->state, "bootstrap"));
    (void)json_object_set_new(call.body, "nonce", next_nonce(agent));
    (void)json_object_set_new(call.body, "nodes_crc",
                              json_integer((json_int_t)json_uint(agent->state, "nodes_crc")));
    request_renewal(agent, call.body);
    fence_describe(agent->fence, call.body);
    bool was_recovered = json_object_get(call.body, "record_keys") != NULL;
    int error = json_call(agent->controllers, &call);
    if (was_recovered && (error == ERR_DENIED || error == ERR_NOT_FOUND)) {
        controller_client_skip(agent->controllers); /* --join may have led to the lost machines */
    }
    error = error != 0 ? error : check_version(&call);
    error = error != 0 ? error : check_complete(&call);
    error = error != 0 ? error : check_instance(agent, &call);
    if (error != 0) {
        return take_failure(agent, error, call.text);
    }
    bool is_first_contact = !agent->was_in_contact;
    agent->was_in_contact = true;
    agent__take_node_keys(agent, call.reply);
    agent__record_fingerprint(agent);
    take_time(agent, call.reply);
    follow(agent, call.reply);
    take_certificate(agent, call.reply);
    report_condition(agent, call.reply, faults);
    node_backups_follow(agent->backups, call.reply);
    supervisor_set_runs_backups(agent->supervisor, node_backups_has_runner(agent->backups));
    (void)!agent__save_state(agent);
    if (is_first_contact) { /* only now, so that a node that was ready can crash and move */
        log_event(LOG_INFO, "node.ready", "address=%s cluster=%s", agent->address,
                  json_text(call.reply, "cluster"));
    }
    uint64_t interval_ms = json_uint(call.reply, "interval_ms");
    pthread_mutex_lock(&agent->mutex);
    json_decref(agent->contact);
    agent->contact = call.reply;
    agent->is_refused = false;
    pthread_mutex_unlock(&agent->mutex);
    return interval_ms < INTERVAL_MAX_NS / NS_PER_MS ? interval_ms * NS_PER_MS : INTERVAL_MAX_NS;
}

uint64_t agent__heartbeat(struct agent *agent)
{
    json_t *faults = agent__faults(agent);
    uint64_t wait_ns = exchange(agent, faults);
    json_decref(faults);
    return wait_ns;
}
