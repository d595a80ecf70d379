/* Registers the new address of a node, before its first ordinary heartbeat.
 * shardctrler/placement/moves.c is the other side, and describes the steps.
 *
 * A response may be lost, so `moved_from` in node.json lists every address that the controllers may
 * have for this node, until they confirm the new one.
 *
 * To the other nodes, a clone whose original is off looks like a node that has moved. So node.json has
 * the fingerprint of the directory whose heartbeat the controllers last accepted. Any other directory
 * moves only with --moved-from. */
#include "node/discovery.h"

#include "base/host.h"
#include "base/log.h"
#include "base/node/fingerprint.h"
#include "node/recovery/recovery.h"
#include "proto/methods.h"

#include <unistd.h>

#define COPY_MARKER "copy"
#define CALL_NS     (3 * NS_PER_S)
#define RETRY_NS    (200 * NS_PER_MS)
#define REFUSED_NS  (3 * NS_PER_S)
enum { BUSY_ATTEMPTS_MAX = 10 };

struct move {
    struct agent *agent;
    uint64_t began_ns;
    char leader[ADDRESS_BYTES_MAX]; /* from the last response */
    char text[RPC_ERROR_TEXT_BYTES_MAX];
};

void agent__record_fingerprint(struct agent *agent)
{
    (void)json_object_set_new(agent->state, "fingerprint", json_integer(agent->fingerprint));
}

static bool is_confirmed(const struct agent *agent, const char *stored)
{
    const char *flag = agent->settings.moved_from;
    char address[ADDRESS_BYTES_MAX];
    return flag != NULL && topology_parse_address(bytes_of_string(flag), address) == 0 &&
           strcmp(address, stored) == 0;
}

bool agent__check_fingerprint(struct agent *agent)
{
    const char *stored = json_text(agent->state, "address");
    char host[ADDRESS_BYTES_MAX];
    topology_host(agent->address, host);
    agent->fingerprint =
        node_fingerprint(agent->dir, host_scope_of(agent->address) != HOST_LOOPBACK ? host : NULL);
    bool is_original =
        agent->fingerprint != 0 && agent->fingerprint == json_uint(agent->state, "fingerprint");
    if (is_original || strcmp(stored, agent->address) == 0 || is_confirmed(agent, stored)) {
        return true;
    }
    agent__fail(
        agent, SERVER_EXIT_IDENTITY,
        "--data=%s belongs to node %s, but its disk or machine has changed. If the node has "
        "moved and no other copy will start again, add --moved-from=%s. If this is a clone, "
        "use an empty directory to join as the new node %s",
        agent->settings.data, stored, stored, agent->address);
    return false;
}

/* The marker keeps a copy from taking over later, while its original is off. */
static void stop_as_copy(struct agent *agent)
{
    (void)!issuer_save(agent->dir, COPY_MARKER, BYTES_EMPTY);
    agent__fail(agent, SERVER_EXIT_IDENTITY,
                "--data=%s is a copy of a node that was running at another address. Empty the "
                "directory to join as a new node. If the original is permanently gone, remove "
                "%s/" COPY_MARKER " instead",
                agent->settings.data, agent->settings.data);
}

static bool is_marked_as_copy(const struct agent *agent)
{
    char path[VFS_PATH_BYTES_MAX];
    return vfs_path(path, agent->dir, COPY_MARKER) == 0 && access(path, F_OK) == 0;
}

static bool record_move(struct agent *agent)
{
    const char *stored = json_text(agent->state, "address");
    if (strcmp(stored, agent->address) != 0) {
        log_event(LOG_INFO, "node.moving", "from=%s to=%s", stored, agent->address);
        if (json_object_get(agent->state, "moved_from") == NULL) {
            (void)json_object_set_new(agent->state, "moved_from", json_array());
        }
        (void)json_array_append_new(json_object_get(agent->state, "moved_from"),
                                    json_string(stored));
        (void)json_object_set_new(agent->state, "address", json_string(agent->address));
    }
    return agent__save_state(agent);
}

static void encode_request(const struct move *move, struct buf *out)
{
    struct agent *agent = move->agent;
    char host[ADDRESS_BYTES_MAX];
    json_t *body = agent__describe(agent);
    uint64_t running_ms = (clock_now_ns(clock_system()) - move->began_ns) / NS_PER_MS;
    (void)json_object_set(body, "moved_from", json_object_get(agent->state, "moved_from"));
    (void)json_object_set_new(body, "running_ms", json_integer((json_int_t)running_ms));
    topology_host(agent->address, host);
    const struct issuer_summary certificate = agent__read_certificate(agent);
    if (agent->security == AGENT_BUILTIN_CA && strcmp(certificate.host, host) != 0) {
        (void)json_object_set_new(body, "public_key", agent__public_key(agent));
    }
    json_request_encode(METHOD_CONTROLLER_HEARTBEAT, body, out);
    json_decref(body);
}

/* ERR_BUSY: the node has received its certificate, and must repeat the request with it. */
static int take_response(struct move *move, struct bytes bytes)
{
    struct msg_json_response response;
    json_t *reply = NULL;
    int error = json_response_parse(METHOD_CONTROLLER_HEARTBEAT, bytes, &response, &reply);
    (void)snprintf(move->text, sizeof(move->text), "%s", response.header.message);
    (void)snprintf(move->leader, sizeof(move->leader), "%s", response.header.route.leader_address);
    if (json_flag(reply, "is_copy")) {
        error = ERR_CANCELED;
        stop_as_copy(move->agent);
    } else if (json_text(reply, "certificate")[0] != '\0' && json_text(reply, "ca")[0] != '\0') {
        error = agent__save_certificate(move->agent, reply);
        (void)snprintf(move->text, sizeof(move->text), "saving the certificate: %s",
                       err_text(error));
        error = error != 0 ? error : ERR_BUSY;
    }
    json_decref(reply);
    return error;
}

/* A controller client would follow redirects to addresses that no longer exist. */
static int request_move(struct move *move, const char *target)
{
    struct rpc_channel *channel = NULL;
    move->leader[0] = '\0';
    if (rpc_channel_create(move->agent->rpc, target, &channel) != 0) {
        return ERR_UNAVAILABLE;
    }
    int error = 0;
    int attempts = 0;
    do {
        struct buf request = {0};
        struct buf reply = {0};
        encode_request(move, &request);
        error = rpc_call_wait(channel, METHOD_CONTROLLER_HEARTBEAT, &request,
                              clock_now_ns(clock_system()) + CALL_NS, &reply, move->text,
                              sizeof(move->text));
        error = error != 0 ? error : take_response(move, buf_view(&reply));
        buf_deinit(&request);
        buf_deinit(&reply);
    } while (error == ERR_BUSY && ++attempts < BUSY_ATTEMPTS_MAX &&
             agent__wait(move->agent, RETRY_NS));
    rpc_channel_destroy(channel);
    return error;
}

static bool is_transient(int error)
{
    return error == ERR_NOT_LEADER || error == ERR_UNAVAILABLE || error == ERR_TIMEOUT ||
           error == ERR_SHUTDOWN || error == ERR_BUSY;
}

/* Asks each controller, and then the leader that each node knows. `refusal` may stay as it is. */
static bool try_all(struct move *move, const struct discovery *found,
                    char refusal[RPC_ERROR_TEXT_BYTES_MAX])
{
    for (size_t i = 0; i < 2 * found->count && !move->agent->is_stopping; i++) {
        const struct found_node *node = &found->nodes[i % found->count];
        bool asks_controller = i < found->count;
        char address[ADDRESS_BYTES_MAX];
        char target[2 * ADDRESS_BYTES_MAX];
        if (asks_controller && node->controller_id == 0) {
            continue;
        }
        topology_address(node->address, asks_controller ? node->controller_port_offset : 0,
                         address);
        (void)snprintf(target, sizeof(target), "%s@%s", node->name, address);
        int error = request_move(move, target);
        bool is_redirected = !asks_controller && error == ERR_NOT_LEADER && move->leader[0] != '\0';
        if (is_redirected) {
            (void)snprintf(target, sizeof(target), "%s", move->leader);
            error = request_move(move, target);
        }
        if (error != 0 && !is_transient(error)) {
            memcpy(refusal, move->text, sizeof(move->text));
        }
        if (error == 0 || (is_redirected && !is_transient(error))) {
            return error == 0;
        }
    }
    return false;
}

/* Heartbeats would wait at each obsolete address. */
static bool finish_move(struct agent *agent, const struct discovery *found)
{
    json_t *controllers = json_array();
    json_t *neighbors = json_array();
    for (size_t i = 0; i < found->count; i++) {
        const struct found_node *node = &found->nodes[i];
        char address[ADDRESS_BYTES_MAX];
        if (node->controller_id != 0) {
            topology_address(node->address, node->controller_port_offset, address);
            (void)json_array_append_new(controllers, json_pack("{s:s}", "address", address));
        }
        if (strcmp(node->address, agent->address) != 0) {
            (void)json_array_append_new(neighbors, json_string(node->address));
        }
    }
    (void)json_object_set_new(agent->state, "controllers", controllers);
    (void)json_object_set_new(agent->state, "neighbors", neighbors);
    (void)json_object_del(agent->state, "moved_from");
    return agent__save_state(agent);
}

bool agent__move(struct agent *agent)
{
    if (strcmp(json_text(agent->state, "address"), agent->address) == 0 &&
        json_object_get(agent->state, "moved_from") == NULL) {
        return true;
    }
    struct move move = {.agent = agent, .began_ns = clock_now_ns(clock_system())};
    struct discovery found;
    char refusal[RPC_ERROR_TEXT_BYTES_MAX];
    do {
        refusal[0] = '\0';
        agent__catch_up_rotation(agent);
        discovery_run(agent, &found);
        if (found.found_original || is_marked_as_copy(agent)) {
            stop_as_copy(agent);
        } else if (record_move(agent) && try_all(&move, &found, refusal)) {
            return finish_move(agent, &found);
        } else if (refusal[0] != '\0') {
            agent__set_problem(agent, "node.refused", "the new address is refused%s: %s",
                               agent->security == AGENT_OWN_CA
                                   ? " (a new host needs 'shardctl user add HOST --role=node')"
                                   : "",
                               refusal);
        } else if (!agent__report_dates(agent)) {
            agent__set_problem(agent, "node.waits",
                               "no controller leader has registered the new address yet; start "
                               "the other nodes, and list their current addresses in --join");
        }
        if (!agent->is_stopping) { /* the controllers may be lost, or superseded */
            recovery_tend(agent);
        }
    } while (agent__wait(agent, refusal[0] != '\0' ? REFUSED_NS : RETRY_NS));
    return false;
}
