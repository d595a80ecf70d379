/* When credentials stop being valid: expiry, revocation, and hosts that have left. */
#include "server/auth/auth_internal.h"

#include "base/node/link.h"
#include "proto/methods.h"
#include "server/auth/connection/outdated.h"
#include "server/auth/forwarded.h"
#include "server/auth/node_keys.h"
#include <string.h>

/* A client that has renewed its certificate may still have streams under the old one. They are
 * cancelled this long before it expires, so that the client reconnects instead of being denied. */
enum { RECONNECT_AHEAD_MS = 60 * 1000 };

static uint64_t now_ms(const struct auth *auth)
{
    return node_link_time_ms(auth->clock);
}

bool auth__has_expired(struct auth *auth, uint64_t expires_ms)
{
    if (expires_ms == 0) {
        return false;
    }
    if (expires_ms <= now_ms(auth)) {
        return true;
    }
    uint64_t next_ms = atomic_load(&auth->next_expiry_ms);
    while (expires_ms < next_ms &&
           !atomic_compare_exchange_weak(&auth->next_expiry_ms, &next_ms, expires_ms)) {
    }
    return false;
}

static void expire(struct auth *auth, uint64_t time_ms)
{
    if (atomic_load(&auth->next_expiry_ms) <= time_ms) {
        /* Every stream is checked again, which finds the next time. */
        atomic_store(&auth->next_expiry_ms, UINT64_MAX);
        auth__renumber(auth);
    }
}

static bool has_certificate(const struct rpc_caller *caller)
{
    return caller != NULL && caller->certificate != NULL && caller->certificate[0] != '\0';
}

static const char *fault_of(const struct rules *rules, const struct certificate *certificate)
{
    if (revocations_contain(&rules->roles.revoked, &certificate->id)) {
        return "is revoked";
    }
    return auth__has_expired(rules->auth, certificate->expires_ms) ? "has expired" : NULL;
}

const char *auth__forwarded_fault(const struct rules *rules, const struct rpc_caller *caller)
{
    struct certificate certificate;
    struct bytes names;
    return caller != NULL && forwarded_decode(caller->forwarded, &certificate, &names)
               ? fault_of(rules, &certificate)
               : NULL;
}

/* The key list says nothing about other hosts. Controllers that were recovered from an old disk may
 * not know a node whose replicas are still members of their groups. */
static bool names_a_node(const struct rules *rules, const struct rpc_caller *caller)
{
    bool names = false;
    for (uint32_t i = 0; i < rules->roles.hosts.count && !names; i++) {
        const struct host *host = &rules->roles.hosts.items[i];
        if (host->group_id == HOSTS_GROUP_NODES && host->left_version == 0) {
            struct servers node = {0};
            servers_add_host(&node, host->name);
            names = servers_know(&node, caller);
            servers_deinit(&node);
        }
    }
    return names;
}

const char *auth__certificate_fault(const struct rules *rules, const struct rpc_caller *caller)
{
    struct certificate certificate;
    if (!has_certificate(caller)) {
        return NULL;
    }
    if (!certificate_cache_parse(caller->certificate, &certificate)) {
        return "is unreadable";
    }
    uint64_t expires_ms = certificate.expires_ms;
    if (node_link_waives_expiry(caller->common_name) &&
        node_keys_contain(&certificate.id, caller->common_name)) {
        certificate.expires_ms = 0;
    }
    const char *fault = fault_of(rules, &certificate);
    if (fault == NULL && node_keys_refuse(&certificate.id, caller->common_name) &&
        names_a_node(rules, caller)) {
        return AUTH_FAULT_FORMER_NODE;
    }
    if (fault == NULL) {
        (void)auth__has_expired(rules->auth, expires_ms - RECONNECT_AHEAD_MS);
    }
    return fault;
}

bool auth__has_left(const struct rules *rules, const struct rpc_caller *caller,
                    const struct roles_user *user)
{
    if ((roles_rights(&rules->roles, user) & RIGHT_NODE) == 0) {
        return false;
    }
    struct servers left = {0};
    for (uint32_t i = 0; i < rules->roles.hosts.count; i++) {
        if (rules->roles.hosts.items[i].left_version > user->node_version) {
            servers_add_host(&left, rules->roles.hosts.items[i].name);
        }
    }
    bool has_left = servers_know(&left, caller);
    servers_deinit(&left);
    return has_left;
}

void auth_trust_only(struct auth *auth, const char *names)
{
    auth->trusted_names = mem_strdup(names);
}

static bool is_listed(const char *list, const char *name)
{
    while (list != NULL && *list != '\0') {
        size_t size = strcspn(list, ",");
        if (size > 0 && bytes_equal(bytes_of(list, size), bytes_of_string(name))) {
            return true;
        }
        list += size + strspn(list + size, ", ");
    }
    return false;
}

bool auth__is_trusted(const struct auth *auth, const struct rpc_caller *caller)
{
    bool is_trusted = is_listed(auth->trusted_names, caller->common_name);
    for (size_t i = 0; i < caller->name_count && !is_trusted; i++) {
        is_trusted = is_listed(auth->trusted_names, caller->names[i]) && !servers_exclude(caller);
    }
    return is_trusted;
}

bool auth_knows_host(struct auth *auth, const char *host)
{
    struct rules *rules = rules_ref(auth);
    bool is_known = !rules->roles.enabled || servers_have(&rules->servers, host);
    rules_unref(rules);
    return is_known;
}

struct review {
    struct auth *auth;
    uint64_t since_ms;
    uint64_t until_ms;
};

/* rpc_review_fn */
static int review_stream(void *context, const char *method, const struct rpc_caller *caller,
                         char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    const struct review *review = context;
    struct auth *auth = review->auth;
    struct certificate certificate;
    if (strcmp(method, METHOD_API_DELETE_RANGE) == 0) {
        return 0; /* the leaders deny its next step, and its handler knows whether keys are gone */
    }
    int error = auth->guard.admit(auth, method, caller, BYTES_EMPTY, NULL, text);
    if (error == 0 && has_certificate(caller) &&
        certificate_cache_parse(caller->certificate, &certificate) &&
        certificate.expires_ms > review->since_ms + RECONNECT_AHEAD_MS &&
        certificate.expires_ms <= review->until_ms + RECONNECT_AHEAD_MS) {
        return ERR_CANCELED;
    }
    return error;
}

bool auth_review_streams(struct auth *auth, struct rpc_server *server)
{
    struct review review = {.auth = auth, .since_ms = auth->reviewed_ms, .until_ms = now_ms(auth)};
    expire(auth, review.until_ms);
    outdated_connections_close(clock_now_ns(auth->clock));
    bool waives_expiry = node_link_waives_expiry(NODE_LINK_NAME_PREFIX);
    uint32_t keys_version = node_link_keys_version();
    if ((auth->waived_expiry && !waives_expiry) || auth->keys_version != keys_version) {
        auth__renumber(auth);
    }
    auth->keys_version = keys_version;
    auth->waived_expiry = waives_expiry;
    uint32_t number = atomic_load(&auth->guard.rules);
    bool changed = number != auth->reviewed_number;
    auth->reviewed_number = number;
    auth->reviewed_ms = review.until_ms;
    if (changed && auth->uses_tls) {
        rpc_server_review_streams(server, review_stream, &review);
    }
    return changed;
}
