/* See transition.h. A thread runs until TLS is required. It checks whether authorization has been
 * enabled and, without --tls-mode, surveys the other servers. */
#include "server/tls/transition.h"

#include "base/containers/array.h"
#include "base/log.h"
#include "base/threads/thread.h"
#include "server/server_main.h"
#include "server/tls/policy.h"
#include "server/tls/sockets.h"

#include <poll.h>
#include <stdatomic.h>
#include <string.h>

static const char MARKER_NAME[] = "ran-without-tls";

enum { TICK_MS = 100, SURVEY_INTERVAL_MS = 1000, PROBE_TIMEOUT_MS = 2000 };

struct addresses {
    ARRAY(char *) list; /* owned, without duplicates */
};

struct tls_transition {
    const struct server *server;
    struct node *node; /* NULL until started */
    pthread_t thread;
    bool has_thread;
    atomic_bool stopping;

    /* Only the thread uses these while it runs. */
    struct tls_policy policy;
    bool allows_plaintext;  /* the process accepts it while any of its replicas does */
    char *plaintext_server; /* found by the last survey, or NULL */

    pthread_mutex_t lock;
    bool has_config;
    struct addresses replicas; /* of the shard map */
};

/* ---- the marker ---- */

static bool marker_exists(const char *dir)
{
    const struct vfs *vfs = vfs_system();
    char path[VFS_PATH_BYTES_MAX];
    bool exists = false;
    return vfs_path(path, dir, MARKER_NAME) == 0 && vfs->exists(vfs->context, path, &exists) == 0 &&
           exists;
}

static void marker_create(const char *dir)
{
    int error =
        marker_exists(dir) ? 0 : vfs_write_atomic(vfs_system(), dir, MARKER_NAME, BYTES_EMPTY);
    if (error != 0) {
        log_event(LOG_WARN, "tls.marker_not_written", "file=%s/%s error=%s text=\"%s\"", dir,
                  MARKER_NAME, err_name(error), "enabling TLS will need --tls-mode=optional");
    }
}

static void marker_remove(const char *dir)
{
    if (!marker_exists(dir)) {
        return;
    }
    const struct vfs *vfs = vfs_system();
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, MARKER_NAME);
    error = error != 0 ? error : vfs->remove(vfs->context, path);
    error = error != 0 ? error : vfs->sync_dir(vfs->context, dir);
    if (error != 0) {
        log_event(LOG_ERROR, "tls.marker_not_removed", "file=%s/%s error=%s text=\"%s\"", dir,
                  MARKER_NAME, err_name(error), "remove the file, or set --tls-mode=required");
    }
}

/* ---- the servers of the cluster ---- */

static bool addresses_contain(const struct addresses *addresses, const char *address)
{
    for (size_t i = 0; i < addresses->list.count; i++) {
        if (strcmp(addresses->list.items[i], address) == 0) {
            return true;
        }
    }
    return false;
}

static void addresses_add(struct addresses *addresses, const char *address)
{
    if (!addresses_contain(addresses, address)) {
        ARRAY_PUSH(&addresses->list, mem_strdup(address));
    }
}

static void addresses_deinit(struct addresses *addresses)
{
    for (size_t i = 0; i < addresses->list.count; i++) {
        free(addresses->list.items[i]);
    }
    ARRAY_DEINIT(&addresses->list);
}

void tls_transition_set_config(void *context, const struct config *config)
{
    struct tls_transition *transition = context;
    pthread_mutex_lock(&transition->lock);
    transition->has_config = true;
    addresses_deinit(&transition->replicas);
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        for (uint32_t k = 0; k < group->replica_count && !group->departed; k++) {
            ARRAY_PUSH(&transition->replicas.list, mem_strdup(group->replicas[k].address));
        }
    }
    pthread_mutex_unlock(&transition->lock);
}

/* Returns whether the list is up to date. */
static bool list_own_group(const struct tls_transition *transition, struct addresses *out)
{
    const struct server *server = transition->server;
    struct node_status status = {0};
    if (transition->node != NULL) {
        node_status(transition->node, &status);
    }
    const struct raft_membership *membership = &status.raft.membership;
    for (uint32_t i = 0; i < membership->count; i++) {
        addresses_add(out, membership->members[i].address);
    }
    for (size_t i = 0; i < server->peers.count && membership->count == 0; i++) {
        addresses_add(out, server->peers.members[i].address);
    }
    /* A controller gets the shard map from its own log. */
    return status.raft.leader != 0 &&
           (server->controllers != NULL || status.raft.applied >= status.raft.commit);
}

/* Returns whether the list is complete. It includes this server, so TLS does not become required
 * while the server's own certificate is unusable. */
static bool list_servers(struct tls_transition *transition, struct addresses *out)
{
    bool complete = list_own_group(transition, out);
    if (transition->server->controllers != NULL) {
        char *controllers = mem_strdup(transition->server->controllers);
        for (char *rest = controllers; rest != NULL;) {
            addresses_add(out, strsep(&rest, ","));
        }
        free(controllers);
    }
    pthread_mutex_lock(&transition->lock);
    complete = complete && transition->has_config;
    for (size_t i = 0; i < transition->replicas.list.count; i++) {
        addresses_add(out, transition->replicas.list.items[i]);
    }
    pthread_mutex_unlock(&transition->lock);
    return complete;
}

/* ---- surveys ---- */

/* Sets plaintext_server. `addresses` may point to it. */
static enum tls_survey probe(struct tls_transition *transition, char *const *addresses,
                             size_t count)
{
    enum rpc_protocol *protocols = mem_calloc(count + 1, sizeof(*protocols));
    rpc_plaintext_probe(transition->server->rpc, (const char *const *)addresses, count,
                        PROBE_TIMEOUT_MS * NS_PER_MS, protocols);
    enum tls_survey result = TLS_SURVEY_ALL_TLS;
    char *found = NULL;
    for (size_t i = 0; i < count && found == NULL; i++) {
        if (protocols[i] == RPC_PROTOCOL_PLAINTEXT) {
            result = TLS_SURVEY_PLAINTEXT;
            found = mem_strdup(addresses[i]);
        } else if (protocols[i] == RPC_PROTOCOL_UNKNOWN) {
            result = TLS_SURVEY_INCOMPLETE;
        }
    }
    free(protocols);
    free(transition->plaintext_server);
    transition->plaintext_server = found;
    return result;
}

static enum tls_survey survey(struct tls_transition *transition)
{
    struct addresses servers = {0};
    bool complete = list_servers(transition, &servers);
    enum tls_survey result = TLS_SURVEY_INCOMPLETE;
    /* One plaintext server decides the result, which saves a handshake with each of the others. */
    if (transition->plaintext_server != NULL &&
        addresses_contain(&servers, transition->plaintext_server)) {
        result = probe(transition, &transition->plaintext_server, 1);
    }
    if (result != TLS_SURVEY_PLAINTEXT) {
        result = probe(transition, servers.list.items, servers.list.count);
        if (result == TLS_SURVEY_PLAINTEXT) {
            log_event(LOG_INFO, "tls.plaintext_server", "address=%s", transition->plaintext_server);
        }
    }
    addresses_deinit(&servers);
    return result == TLS_SURVEY_ALL_TLS && !complete ? TLS_SURVEY_INCOMPLETE : result;
}

/* ---- changes of state ---- */

static void read_enabled(void *enabled, const struct roles *roles)
{
    *(bool *)enabled = roles->enabled;
}

static bool authorization_is_on(const struct server *server)
{
    bool enabled = false;
    auth_read_roles(server->auth, read_enabled, &enabled);
    return enabled;
}

static void become_optional(struct tls_transition *transition, const char *reason)
{
    transition->policy.state = TLS_STATE_OPTIONAL;
    if (!transition->allows_plaintext) {
        rpc_plaintext_allow(transition->server->rpc);
    }
    transition->allows_plaintext = true;
    rpc_server_refuse_plaintext(transition->server->rpc_server, false);
    log_event(LOG_WARN, "tls.optional", "reason=\"%s\" text=\"%s\"", reason,
              "clients without a certificate have full access");
}

/* Returns the number of connections that it has closed. */
static size_t forbid_plaintext(struct tls_transition *transition)
{
    if (!transition->allows_plaintext) {
        return 0;
    }
    transition->allows_plaintext = false;
    struct rpc_server *server = transition->server->rpc_server;
    rpc_server_refuse_plaintext(server, true);
    rpc_plaintext_forbid(transition->server->rpc);
    uint16_t port = rpc_server_port(server);
    return port != 0 ? tls_sockets_disconnect(RPC_PROTOCOL_PLAINTEXT, port) : 0;
}

static void become_required(struct tls_transition *transition, const char *reason)
{
    transition->policy.state = TLS_STATE_REQUIRED;
    marker_remove(transition->server->settings.data);
    size_t count = forbid_plaintext(transition);
    log_event(LOG_INFO, "tls.required", "reason=\"%s\" connections_closed=%zu", reason, count);
}

static void follow_cluster(struct tls_transition *transition)
{
    enum tls_state before = transition->policy.state;
    enum tls_survey result = survey(transition);
    tls_policy_step(&transition->policy, result, clock_now_ns(clock_system()));
    if (transition->policy.state == TLS_STATE_REQUIRED) {
        become_required(transition, result == TLS_SURVEY_ALL_TLS ? "all servers have TLS"
                                                                 : "no server without TLS answers");
    } else if (transition->policy.state != before) {
        become_optional(transition, "other servers still run without TLS");
    }
}

static void *thread_main(void *context)
{
    struct tls_transition *transition = context;
    uint64_t survey_due_ns = 0;
    while (transition->policy.state != TLS_STATE_REQUIRED && !atomic_load(&transition->stopping)) {
        if (authorization_is_on(transition->server)) {
            become_required(transition, "authorization is enabled");
        } else if (transition->server->settings.tls_mode == NULL &&
                   clock_now_ns(clock_system()) >= survey_due_ns) {
            follow_cluster(transition);
            survey_due_ns = clock_now_ns(clock_system()) + SURVEY_INTERVAL_MS * NS_PER_MS;
        } else {
            (void)poll(NULL, 0, TICK_MS);
        }
    }
    return NULL;
}

/* ---- starting and stopping ---- */

struct tls_transition *tls_transition_create(const struct server *server)
{
    const struct server_settings *settings = &server->settings;
    struct tls_transition *transition = mem_calloc(1, sizeof(*transition));
    transition->server = server;
    transition->policy.plaintext_seen_ns = clock_now_ns(clock_system());
    pthread_mutex_init(&transition->lock, NULL);
    rpc_server_refuse_plaintext(server->rpc_server, true);
    if (settings->tls_ca == NULL && marker_exists(settings->data)) {
        auth_confirm(server->auth, AUTH_OWN_CONTROLLERS); /* the marker proves authorization off */
    }
    bool may_allow = settings->tls_mode != NULL ? strcmp(settings->tls_mode, "optional") == 0
                                                : marker_exists(settings->data);
    if (settings->tls_ca == NULL || !may_allow) {
        transition->policy.state = TLS_STATE_REQUIRED;
    } else if (!server->listen_state.may_accept_plaintext) {
        become_required(transition, "beyond loopback, plaintext needs --insecure");
    } else if (authorization_is_on(server)) {
        become_required(transition, "authorization is enabled");
    } else if (settings->tls_mode != NULL) {
        become_optional(transition, "--tls-mode=optional");
        (void)survey(transition); /* so that the first calls use the right protocol */
    } else {
        follow_cluster(transition);
    }
    return transition;
}

int tls_transition_start(struct tls_transition *transition, struct node *node)
{
    const struct server_settings *settings = &transition->server->settings;
    if (settings->tls_ca == NULL) {
        if (auth_is_confirmed(transition->server->auth) &&
            !authorization_is_on(transition->server)) {
            marker_create(settings->data);
        }
        return 0;
    }
    if (settings->tls_mode != NULL) {
        marker_remove(settings->data);
    }
    transition->node = node;
    transition->policy.plaintext_seen_ns = clock_now_ns(clock_system()); /* recovery can be long */
    int error = tls_sockets_start(transition->server->rpc_server);
    if (error == 0 && transition->policy.state != TLS_STATE_REQUIRED) {
        error = thread_start(&transition->thread, "tls-transition", thread_main, transition);
        transition->has_thread = error == 0;
    }
    return error;
}

void tls_transition_stop(struct tls_transition *transition)
{
    atomic_store(&transition->stopping, true);
    if (transition->has_thread) {
        pthread_join(transition->thread, NULL);
        transition->has_thread = false;
    }
    tls_sockets_stop(transition->server->rpc_server);
}

void tls_transition_destroy(struct tls_transition *transition)
{
    if (transition == NULL) {
        return;
    }
    if (transition->allows_plaintext) { /* the RPC server and its connections are gone */
        rpc_plaintext_forbid(transition->server->rpc);
    }
    addresses_deinit(&transition->replicas);
    free(transition->plaintext_server);
    pthread_mutex_destroy(&transition->lock);
    free(transition);
}
