/* Answers other nodes and `shardctl init` while they have no cluster or no certificate. Handlers run
 * on RPC threads. With the built-in CA they are served in plaintext, on the enrollment port, where
 * only a join token authenticates a request (cluster/control/join_token.h). */
#include "node/agent_internal.h"

#include "base/interpose/server_accept.h"
#include "base/limits/attempts.h"
#include "base/limits/peer.h"
#include "cluster/control/settings.h"
#include "node/discovery.h"
#include "node/recovery/fence.h"
#include "proto/methods.h"

enum {
    FORWARDED_MAX = 8,
    ENROLLMENT_CALLS_MAX = 64,
    CONNECTION_CALLS_MAX = 4,
    CONNECTION_BYTES_MAX = FENCE_REQUEST_BYTES_MAX + 64 * 1024,
    BYTES_PER_ATTEMPT = 4096,
};
#define FORWARD_NS           NS_PER_S
#define ENROLLMENT_BYTES_MAX ((uint64_t)2 * RPC_MESSAGE_BYTES_MAX)

const char *agent__seed(const struct agent *agent)
{
    const struct agent_settings *settings = &agent->settings;
    const char *seed = settings->join_count > 0 ? settings->join[0] : agent->address;
    for (uint32_t i = 1; i < settings->join_count; i++) {
        seed = strcmp(settings->join[i], seed) < 0 ? settings->join[i] : seed;
    }
    return seed;
}

static void refuse(struct rpc_call *call, int error, const char *text)
{
    json_reply(call, &(struct json_reply){.error = error, .text = text});
}

static void handle_probe(void *context, struct rpc_call *call, struct bytes request,
                         struct blob *owner)
{
    (void)owner;
    struct agent *agent = context;
    struct json_request parsed = {.method = METHOD_NODE_PROBE};
    /* A request without an object is a plain probe. */
    if (json_request_parse(request, &parsed) == ERR_INVALID) {
        refuse(call, ERR_INVALID, parsed.text);
        return;
    }
    json_t *nonces = json_array();
    pthread_mutex_lock(&agent->mutex);
    for (size_t i = 0; i < PROBE_NONCES && i < agent->heartbeat_count; i++) {
        (void)json_array_append_new(nonces, json_integer((json_int_t)agent->nonces[i]));
    }
    json_t *body = json_pack("{s:b, s:s, s:s, s:I, s:o}", "member", agent->is_member, "seed",
                             agent__seed(agent), "address", agent->address, "run",
                             (json_int_t)agent->run_id, "nonces", nonces);
    if (!agent->is_member) {
        (void)json_object_set_new(body, "cores", json_integer(agent->cores));
        (void)json_object_set_new(body, "memory_bytes",
                                  json_integer((json_int_t)agent->settings.memory_bytes));
    }
    pthread_mutex_unlock(&agent->mutex);
    discovery_answer(agent, parsed.body, body);
    json_decref(parsed.body);
    json_reply(call, &(struct json_reply){.method = METHOD_NODE_PROBE, .body = body});
}

/* ---- forwarding to the controllers ---- */

struct forwarded {
    struct agent *agent;
    struct rpc_call *call;
};

static void forwarded_done(void *context, int error, const char *text, struct bytes reply)
{
    struct forwarded *forwarded = context;
    if (reply.size > 0) {
        struct buf copy = {0};
        buf_append_bytes(&copy, reply);
        rpc_call_outcome(forwarded->call, error);
        rpc_call_reply(forwarded->call, &copy);
    } else {
        /* An enrollment can be repeated, so the caller may simply try another node. */
        refuse(forwarded->call, ERR_SHUTDOWN, text);
    }
    pthread_mutex_lock(&forwarded->agent->mutex);
    forwarded->agent->forwarded_count--;
    pthread_mutex_unlock(&forwarded->agent->mutex);
    free(forwarded);
}

static void handle_enroll(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    (void)owner;
    struct agent *agent = context;
    struct msg_json_request message;
    int error = msg_json_request_decode_up_to(request, JSON_REQUEST_BYTES_MAX, &message);
    if (error != 0) {
        refuse(call, error, NULL);
        return;
    }
    struct forwarded *forwarded = mem_alloc(sizeof(*forwarded));
    struct buf copy = {0};
    *forwarded = (struct forwarded){agent, call};
    msg_json_request_encode(&(struct msg_json_request){.json = message.json, .mac = message.mac},
                            &copy);
    pthread_mutex_lock(&agent->mutex);
    error = agent->contact == NULL || agent->controllers == NULL ? ERR_SHUTDOWN
            : agent->forwarded_count >= FORWARDED_MAX            ? ERR_BUSY
                                                                 : 0;
    error = error != 0 ? error
                       : controller_client_call(agent->controllers, METHOD_CONTROLLER_ENROLL, &copy,
                                                clock_now_ns(clock_system()) + FORWARD_NS,
                                                forwarded_done, forwarded);
    agent->forwarded_count += error == 0;
    pthread_mutex_unlock(&agent->mutex);
    buf_deinit(&copy);
    if (error != 0) {
        free(forwarded);
        refuse(call, error,
               error == ERR_SHUTDOWN ? "this node has no contact with the controllers" : NULL);
    }
}

/* ---- initialization ---- */

static const char *check_init(const struct agent *agent, const struct msg_json_request *message,
                              const json_t *body, int *error)
{
    struct topology defaults;
    topology_init(&defaults);
    const char *problem = settings_apply(&defaults.settings, body);
    uint64_t shards = json_uint(body, "shards");
    size_t name_size = strlen(json_text(body, "cluster"));
    *error = ERR_INVALID;
    if (agent->security == AGENT_BUILTIN_CA &&
        !join_mac_matches(&agent->settings.token_key, BYTES_EMPTY, message->json, message->mac)) {
        *error = ERR_DENIED;
        return "the join token differs from the one that this node was started with";
    }
    if (strcmp(agent__seed(agent), agent->address) != 0) {
        return "this node is not the lowest address in its --join list; use the same list on all "
               "machines, with each node's address as in its --listen";
    }
    if (shards < 1 || shards > SHARD_COUNT_MAX || name_size < 1 || name_size >= TEXT_BYTES_MAX) {
        return "the number of shards or the cluster's name is invalid";
    }
    return problem;
}

/* With the operator's own CA, the user of the caller's certificate becomes the administrator. */
static json_t *accept_init(const json_t *body, const struct rpc_caller *caller)
{
    static const char *const names[] = {"cluster", "shards", "replicas", "repair_after_ms",
                                        "token_ttl_ms"};
    json_t *init = json_object();
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (json_object_get(body, names[i]) != NULL) {
            (void)json_object_set_new(init, names[i],
                                      json_deep_copy(json_object_get(body, names[i])));
        }
    }
    if (caller->is_certified) {
        bool has_name = caller->common_name[0] != '\0' && strchr(caller->common_name, ' ') == NULL;
        const char *admin = has_name                 ? caller->common_name
                            : caller->name_count > 0 ? caller->names[0]
                                                     : "";
        bool is_usable = admin[0] != '\0' && strlen(admin) < ROLES_NAME_BYTES_MAX;
        for (const char *at = admin; *at != '\0'; at++) {
            is_usable = is_usable && *at > ' ' && *at <= '~';
        }
        if (!is_usable) {
            json_decref(init);
            return NULL;
        }
        (void)json_object_set_new(init, "admin", json_string(admin));
    }
    return init;
}

/* The caller repeats the request until this node is in contact with its new cluster. */
static void handle_init(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    struct agent *agent = context;
    pthread_mutex_lock(&agent->mutex);
    bool is_member = agent->is_member;
    bool has_contact = agent->contact != NULL;
    pthread_mutex_unlock(&agent->mutex);
    if (is_member && has_contact && agent->security == AGENT_BUILTIN_CA) {
        handle_enroll(agent, call, request, owner);
        return;
    }
    if (is_member) {
        refuse(call, has_contact ? 0 : ERR_BUSY, "the node is waiting for the controllers");
        return;
    }
    struct json_request parsed = {.method = METHOD_NODE_INIT};
    int error = json_request_parse(request, &parsed);
    const char *problem =
        error != 0 ? parsed.text : check_init(agent, &parsed.message, parsed.body, &error);
    json_t *init = problem == NULL ? accept_init(parsed.body, rpc_call_caller(call)) : NULL;
    json_decref(parsed.body);
    if (init == NULL) {
        refuse(call, error,
               problem != NULL ? problem
                               : "your certificate needs a common or alternative name of printable "
                                 "ASCII without spaces, which becomes the administrator's");
        return;
    }
    char text[TEXT_BYTES_MAX];
    pthread_mutex_lock(&agent->mutex);
    json_decref(agent->init_request);
    agent->init_request = init;
    agent->init_request_ns = clock_now_ns(clock_system());
    memcpy(text, agent->problem, sizeof(text));
    pthread_mutex_unlock(&agent->mutex);
    agent__wake();
    refuse(call, ERR_BUSY, text);
}

int agent__add_join_methods(struct agent *agent, struct rpc_server *server)
{
    int error = 0;
#define ADD(NAME, word, path, by, needs, whom)                                                     \
    error = error != 0 ? error : rpc_server_add_unary(server, METHOD_##NAME, handle_##word, agent);
    METHODS_NODE(ADD)
#undef ADD
    return error;
}

/* ---- the enrollment port ---- */

static bool proves_own_token(const struct agent *agent, struct bytes request)
{
    struct msg_json_request message;
    return agent->settings.has_token &&
           msg_json_request_decode_up_to(request, JSON_REQUEST_BYTES_MAX, &message) == 0 &&
           join_mac_matches(&agent->settings.token_key, BYTES_EMPTY, message.json, message.mac);
}

/* Limits the requests that are large or reach the controllers. The others are cheap, and refusing
 * them would let a flood hide this node from a recovery. */
static int limit_rate(void *context, const char *method, const struct rpc_caller *caller,
                      struct bytes request, void **note, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    (void)note;
    bool is_forwarded =
        strcmp(method, METHOD_CONTROLLER_ENROLL) == 0 || strcmp(method, METHOD_NODE_INIT) == 0;
    uint32_t weight = (uint32_t)(request.size / BYTES_PER_ATTEMPT) + is_forwarded;
    /* A proof may be a replay, so it earns only a separate limit. */
    uint64_t account = peer_account(peer_of_uri(caller->peer)) +
                       (is_forwarded && proves_own_token(context, request));
    if (weight == 0 || attempts_allow(account, weight, clock_now_ns(clock_system()))) {
        return 0;
    }
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                   "too many requests on the enrollment port: not executed, try again");
    return ERR_BUSY;
}

static int limit_port(struct agent *agent, const char *address)
{
    static struct rpc_guard guard = {.admit = limit_rate, .rules = 1};
    guard.context = agent;
    rpc_server_set_guard(agent->enrollment_server, &guard);
    uint16_t port = (uint16_t)strtoul(strrchr(address, ':') + 1, NULL, 10);
    return server_accept_limit_enrollment_port(port, CONNECTION_BYTES_MAX);
}

bool agent__open_enrollment(struct agent *agent)
{
    char address[ADDRESS_BYTES_MAX];
    agent_listen_address(agent->address, TOPOLOGY_PORT_ENROLL, address);
    const struct rpc_options rpc_options = rpc_options_default();
    struct rpc_server_options options = rpc_server_options_default(address);
    options.calls_max = ENROLLMENT_CALLS_MAX;
    options.connection_calls_max = CONNECTION_CALLS_MAX;
    options.connection_streams_max = 0;
    options.core_bytes_max = ENROLLMENT_BYTES_MAX;
    int error = rpc_create(&rpc_options, &agent->plaintext_rpc);
    error = error != 0
                ? error
                : rpc_server_create(agent->plaintext_rpc, &options, &agent->enrollment_server);
    error = error != 0 ? error : agent__add_join_methods(agent, agent->enrollment_server);
    error = error != 0 ? error
                       : rpc_server_add_unary(agent->enrollment_server, METHOD_CONTROLLER_ENROLL,
                                              handle_enroll, agent);
    error = error != 0 ? error : fence_add_methods(agent->fence, agent->enrollment_server);
    error = error != 0 ? error : limit_port(agent, address);
    error = error != 0 ? error : rpc_server_start(agent->enrollment_server);
    return agent__check_listening(agent, address, error);
}
