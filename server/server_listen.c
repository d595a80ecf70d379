/* See server_listen.h. */
#include "server/server_listen.h"

#include "base/exposure.h"
#include "base/log.h"
#include "proto/messages/messages.h"
#include "server/server_main.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static bool spans_machines(const struct server *server)
{
    bool remote = false;
    for (size_t i = 0; i < server->peers.count && !remote; i++) {
        remote = host_scope_of(server->peers.members[i].address) == HOST_REMOTE;
    }
    char *controllers = server->controllers != NULL ? mem_strdup(server->controllers) : NULL;
    for (char *rest = controllers; rest != NULL && !remote;) {
        remote = host_scope_of(strsep(&rest, ",")) == HOST_REMOTE;
    }
    free(controllers);
    return remote;
}

static void choose_address(struct server *server)
{
    struct server_listen *state = &server->listen_state;
    state->scope = host_scope_of(server->listen);
    if (state->scope != HOST_LOOPBACK_NAME) {
        return;
    }
    /* A --listen that differs from the advertised address is deliberate, as with a local proxy. */
    const char *advertised = server_peers_address(&server->peers, server->settings.id);
    if ((advertised != NULL && strcmp(advertised, server->listen) != 0) ||
        !spans_machines(server)) {
        return;
    }
    /* gRPC binds this wildcard for both IPv4 and IPv6. */
    (void)snprintf(state->wildcard, sizeof(state->wildcard), "0.0.0.0:%lu",
                   strtoul(strrchr(server->listen, ':') + 1, NULL, 10));
    state->replaced_name = server->listen;
    server->listen = state->wildcard;
    state->scope = HOST_LOCAL;
}

int server_listen_choose(struct server *server, char *why, size_t why_size)
{
    const struct server_settings *settings = &server->settings;
    choose_address(server);
    bool has_tls = settings->tls_ca != NULL;
    bool is_optional = settings->tls_mode != NULL && strcmp(settings->tls_mode, "optional") == 0;
    /* A node has checked this address already. Until it restarts after an upgrade, it does not pass
     * --insecure on to the replicas that it starts. */
    bool insecure = settings->insecure || (!has_tls && getenv("SHARDKV_RUN_BY_NODE") != NULL);
    server->listen_state.may_accept_plaintext =
        !exposure_needs_protection(server->listen, insecure);
    const struct listener listeners[] = {
        {settings->listen != NULL ? "--listen" : "--peers", server->listen, has_tls && !is_optional,
         has_tls ? "remove --tls-mode=optional" : EXPOSURE_SET_TLS_FILES},
        {"--metrics", settings->metrics, has_tls, EXPOSURE_SET_TLS_FILES},
    };
    return exposure_check(listeners, sizeof(listeners) / sizeof(listeners[0]), insecure, why,
                          why_size);
}

void server_listen_log_choice(const struct server *server)
{
    const struct server_listen *state = &server->listen_state;
    if (state->replaced_name != NULL) {
        log_event(LOG_WARN, "server.all_interfaces",
                  "name=%s listen=%s hint=\"the name resolves to a loopback address, which other "
                  "machines cannot reach; set --listen to an IP address to use one interface\"",
                  state->replaced_name, state->wildcard);
    } else if (state->scope == HOST_LOOPBACK_NAME) {
        host_warn_of_loopback_name(server->listen);
    }
}

static bool is_beyond_loopback(const struct server *server)
{
    enum host_scope scope = server->listen_state.scope;
    return scope != HOST_LOOPBACK && scope != HOST_LOOPBACK_NAME;
}

static bool exposes_plaintext(const struct server *server)
{
    return is_beyond_loopback(server) && rpc_server_accepts_plaintext(server->rpc_server);
}

static void read_enabled(void *enabled, const struct roles *roles)
{
    *(bool *)enabled = roles->enabled;
}

static bool exposes_without_auth(const struct server *server)
{
    bool enabled = false;
    auth_read_roles(server->auth, read_enabled, &enabled);
    /* A server that is waiting for the rules refuses all calls. */
    return is_beyond_loopback(server) && !enabled && auth_is_confirmed(server->auth);
}

void server_listen_log_exposure(struct server *server)
{
    struct server_listen *state = &server->listen_state;
    bool plaintext = exposes_plaintext(server);
    bool without_auth = exposes_without_auth(server);
    if (plaintext == state->logged_plaintext && without_auth == state->logged_without_auth) {
        return;
    }
    state->logged_plaintext = plaintext;
    state->logged_without_auth = without_auth;
    if (!plaintext && !without_auth) {
        log_event(LOG_INFO, "server.protected", "listen=%s", server->listen);
        return;
    }
    log_event(LOG_WARN, "server.exposed", "listen=%s plaintext=%s authorization=%s hint=\"%s\"",
              server->listen, plaintext ? "accepted" : "refused", without_auth ? "off" : "on",
              plaintext ? "listening beyond loopback without requiring TLS; set --tls-ca, "
                          "--tls-cert and --tls-key"
                        : "listening beyond loopback without authorization; run 'shardctl auth "
                          "enable'");
}

void server_listen_fill_status(void *context, struct msg_status_response *out)
{
    const struct server *server = context;
    out->exposed_plaintext = exposes_plaintext(server);
    out->exposed_without_auth = exposes_without_auth(server);
    out->loopback_name = server->listen_state.scope == HOST_LOOPBACK_NAME;
}
