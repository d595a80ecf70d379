/* How a node gets its cluster. It probes the nodes of --join until one of these happens:
 *
 *   one belongs to a cluster   the node enrolls with its token, if it needs a certificate
 *   `shardctl init` arrives    the node bootstraps the first controller
 *
 * Only the lowest address of the list bootstraps, and only if a majority of the list answers and has
 * no cluster. So repeated or concurrent `init` commands never create a second cluster. */
#include "node/agent_internal.h"

#include "base/log.h"
#include "base/rng.h"
#include "cluster/control/probe.h"
#include "cluster/control/settings.h"
#include "proto/methods.h"

#define PROBE_EAGER_NS (200 * NS_PER_MS)
#define PROBE_NS       NS_PER_S
#define EAGER_NS       (60 * NS_PER_S)
#define INIT_VALID_NS  (2 * NS_PER_S)
#define ENROLL_NS      (2 * NS_PER_S)
enum { PROBES_MAX = 2 * AGENT_JOIN_MAX };

static void become_member(struct agent *agent)
{
    pthread_mutex_lock(&agent->mutex);
    agent->is_member = true;
    pthread_mutex_unlock(&agent->mutex);
}

/* takes `init` */
static bool bootstrap(struct agent *agent, json_t *init)
{
    const struct agent_settings *settings = &agent->settings;
    json_t *hosts = json_array();
    for (uint32_t i = 0; i <= settings->join_count; i++) {
        char host[ADDRESS_BYTES_MAX];
        topology_host(i < settings->join_count ? settings->join[i] : agent->address, host);
        (void)json_array_append_new(hosts, json_string(host));
    }
    (void)json_object_update_new(
        init, json_pack("{s:o, s:i}", "hosts", hosts, "initial_nodes",
                        settings->join_count > 0 ? (int)settings->join_count : 1));
    if (agent->security == AGENT_BUILTIN_CA) {
        agent__create_ca(agent, init);
    }
    (void)json_object_update_new(agent->state, json_pack("{s:s, s:o, s:[{s:i, s:i, s:i}]}",
                                                         "cluster", json_text(init, "cluster"),
                                                         "bootstrap", init, "replicas", "group", 0,
                                                         "id", 1, "port", TOPOLOGY_PORT_FIRST));
    log_event(LOG_INFO, "node.bootstraps", "address=%s", agent->address);
    return agent__save_state(agent);
}

static bool enroll(struct agent *agent, const struct probe *member)
{
    char address[ADDRESS_BYTES_MAX];
    struct controller_client *client = NULL;
    struct json_call call = {.method = METHOD_CONTROLLER_ENROLL,
                             .body = agent__describe(agent),
                             .key = &agent->settings.token_key,
                             .deadline_ns = clock_now_ns(clock_system()) + ENROLL_NS};
    topology_address(member->address, TOPOLOGY_PORT_ENROLL, address);
    int error = json_object_set_new(call.body, "public_key", agent__public_key(agent)) == 0
                    ? controller_client_create(agent->plaintext_rpc, clock_system(), address, 0,
                                               rng_seed_from_system(), &client, call.text,
                                               sizeof(call.text))
                    : ERR_IO;
    error = error != 0 ? error : json_call(client, &call);
    controller_client_destroy(client);
    json_decref(call.body);
    if (error != 0) {
        agent__set_problem(agent, "node.not_enrolled", "%s refused to enroll this node: %s",
                           member->address, call.text);
        return false;
    }
    (void)json_object_set(agent->state, "controllers", json_object_get(call.reply, "controllers"));
    error = agent__save_certificate(agent, call.reply);
    json_decref(call.reply);
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_DISK, "cannot write %s: %s", agent->tls.certificate,
                    err_text(error));
        return false;
    }
    log_event(LOG_INFO, "node.enrolled", "through=%s", member->address);
    return true;
}

/* The nodes of --join come first. */
static size_t list_others(const struct agent *agent, struct probe probes[PROBES_MAX])
{
    const json_t *neighbors = json_object_get(agent->state, "neighbors");
    uint32_t join_count = agent->settings.join_count;
    size_t count = 0;
    for (size_t i = 0; i < join_count + json_array_size(neighbors) && count < PROBES_MAX; i++) {
        const char *address = i < join_count
                                  ? agent->settings.join[i]
                                  : json_string_value(json_array_get(neighbors, i - join_count));
        if (address != NULL && strcmp(address, agent->address) != 0) {
            (void)snprintf(probes[count++].address, ADDRESS_BYTES_MAX, "%s", address);
        }
    }
    return count;
}

static json_t *take_init_request(struct agent *agent)
{
    pthread_mutex_lock(&agent->mutex);
    json_t *init = agent->init_request;
    bool is_current = clock_now_ns(clock_system()) - agent->init_request_ns < INIT_VALID_NS;
    agent->init_request = NULL;
    pthread_mutex_unlock(&agent->mutex);
    if (!is_current) {
        json_decref(init);
    }
    return is_current ? init : NULL;
}

/* True: the node has joined. */
static bool try_to_join(struct agent *agent)
{
    bool enrolls = agent->security == AGENT_BUILTIN_CA;
    struct probe probes[PROBES_MAX];
    size_t count = list_others(agent, probes);
    probe_nodes(enrolls ? agent->plaintext_rpc : agent->rpc, enrolls ? TOPOLOGY_PORT_ENROLL : 0,
                probes, count);
    const struct probe *silent = NULL;
    size_t new_count = 1;
    bool has_member = false;
    for (size_t i = 0; i < count && !agent->is_stopping; i++) {
        /* A server that is not a node is a controller of a cluster that is run by hand. */
        bool is_member = probes[i].error == 0 ? probes[i].is_member
                                              : probes[i].error == ERR_UNSUPPORTED && !enrolls;
        if (is_member && (!enrolls || enroll(agent, &probes[i]))) {
            return true;
        }
        has_member |= is_member;
        new_count += probes[i].error == 0 && !is_member;
        silent = probes[i].error != 0 ? &probes[i] : silent;
    }
    if (has_member || agent->is_stopping || agent__report_dates(agent)) {
        return false;
    }
    if (agent__has_cluster(agent) || (silent != NULL && new_count * 2 <= count + 1)) {
        agent__set_problem(agent, "node.waits", "too few of the other nodes answer; %.100s: %s",
                           silent != NULL ? silent->address : "--join",
                           silent != NULL ? silent->text : "no other node has a cluster");
        return false;
    }
    agent__set_problem(agent, "node.waits",
                       "the cluster is not initialized; run 'shardctl init --join=%s'%s",
                       agent__seed(agent), enrolls ? " with --token" : "");
    json_t *init = take_init_request(agent);
    return init != NULL && bootstrap(agent, init);
}

bool agent__join(struct agent *agent)
{
    const struct agent_settings *settings = &agent->settings;
    bool is_builtin = agent->security == AGENT_BUILTIN_CA;
    bool is_ready =
        is_builtin ? agent__read_certificate(agent).expires_ms != 0 : agent__has_cluster(agent);
    is_ready = is_ready || json_object_get(agent->state, "bootstrap") != NULL;
    if (!is_ready && is_builtin && !settings->has_token) {
        agent__fail(agent, SERVER_EXIT_USAGE,
                    "this node's certificate is missing or unreadable; restart it with --token "
                    "and a token from 'shardctl node token'");
        return false;
    }
    if (!is_ready && agent->security == AGENT_PLAINTEXT && settings->join_count == 0) {
        is_ready = bootstrap(agent, json_pack("{s:s, s:i}", "cluster", SETTINGS_CLUSTER_DEFAULT,
                                              "shards", SETTINGS_SHARDS_DEFAULT));
    }
    uint64_t began_ns = clock_now_ns(clock_system());
    while (!is_ready && !agent->is_stopping) {
        is_ready = try_to_join(agent);
        bool is_eager = clock_now_ns(clock_system()) - began_ns < EAGER_NS;
        (void)agent__wait(agent, is_ready ? 0 : is_eager ? PROBE_EAGER_NS : PROBE_NS);
    }
    const json_t *pending = json_object_get(agent->state, "bootstrap");
    if (agent->is_stopping ||
        (json_object_get(pending, "ca") != NULL && !agent__certify_self(agent, pending))) {
        return false;
    }
    become_member(agent);
    return true;
}
