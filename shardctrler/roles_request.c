/* See roles_request.h. */
#include "shardctrler/roles_request.h"

#include "base/rng.h"
#include "cluster/policy/user_names.h"
#include "proto/user_name.h"
#include "server/auth/certificate.h"
#include "shardctrler/host_tracker.h"

#include <string.h>

/* Collects what the change enables or revokes. Malformed input is refused when it is applied. */
static void read_effect(const struct roles_change *change, struct roles *out)
{
    struct reader reader = reader_of(change->certificate);
    struct certificate_id id;
    roles_init(out);
    out->enabled = change->kind == ROLES_ENABLE;
    if (change->kind == ROLES_RESTORE) {
        (void)!roles_decode(change->state, out);
    } else if (change->kind == ROLES_CERTIFICATE_REVOKE && certificate_id_decode(&reader, &id)) {
        (void)!revocations_add(&out->revoked, &id);
    }
}

static int check_lockout(const struct roles_request *request, const struct roles *effect,
                         const char **why)
{
    struct certificate caller;
    if (effect->enabled && !request->caller->is_certified) {
        *why = "authorization needs certificates: start all servers with --tls-ca, --tls-cert and "
               "--tls-key";
        return ERR_UNSUPPORTED;
    }
    if (effect->enabled && request->accepts_plaintext) {
        *why = "the cluster still accepts plaintext: restart all servers with TLS and without "
               "--tls-mode=optional first";
        return ERR_UNSUPPORTED;
    }
    if (effect->revoked.count > 0 &&
        certificate_parse(bytes_of_string(request->caller->certificate), &caller) &&
        revocations_contain(&effect->revoked, &caller.id)) {
        *why = "this would revoke your own certificate; connect with another one";
        return ERR_INVALID;
    }
    if (revocations_contain(&effect->revoked, &request->own_certificate)) {
        *why = "the leading controller uses this certificate; replace it on every server that uses "
               "it, or transfer leadership to another controller";
        return ERR_INVALID;
    }
    return 0;
}

int roles_request_prepare(const struct roles_request *request, struct roles_change *change,
                          struct buf *hosts, const char **why)
{
    if (!node_is_leader(request->node)) {
        return ERR_NOT_LEADER;
    }
    if (change->kind == ROLES_SET_HOSTS) {
        *why = "only the controllers change the list of hosts";
        return ERR_INVALID;
    }
    if (change->kind == ROLES_USER_CREATE) {
        *why = "only the controllers use USER_CREATE; send USER_ADD";
        return ERR_INVALID;
    }
    if (change->kind == ROLES_USER_ADD && (change->role[0] != '\0' || change->ttl_ms != 0)) {
        change->kind = ROLES_USER_CREATE;
    }
    struct roles effect;
    read_effect(change, &effect);
    int error = check_lockout(request, &effect, why);
    if (error == 0 && effect.enabled) {
        host_tracker_list(request->node, request->machine, hosts);
    }
    change->hosts = buf_view(hosts);
    change->secret = hosts->size > 0 ? rng_seed_from_system() : 0;
    roles_deinit(&effect);
    return error;
}

static int check_new_user(const struct roles *roles, const struct roles_change *change,
                          const char **why)
{
    char stem[ROLES_NAME_BYTES_MAX] = "";
    memcpy(stem, change->user, user_name_stem(bytes_of_string(change->user)).size);
    if (user_names_find(roles, stem) != NULL) {
        *why = "a user with this name already exists";
        return ERR_EXISTS;
    }
    if (!user_names_is_free(roles, change->user, change->role)) {
        *why = "a deleted user had this name, so its credentials would work again; choose another "
               "name, or add the user with shardctl 0.5.0 or later";
        return ERR_INVALID;
    }
    return 0;
}

int roles_request_resolve_user(const struct roles *roles, struct roles_change *change,
                               const char **why)
{
    if (roles_find_user(roles, change->user) != NULL) {
        return 0; /* also a repeated USER_ADD, which its session answers */
    }
    if (change->kind == ROLES_USER_ADD || change->kind == ROLES_USER_CREATE) {
        return check_new_user(roles, change, why);
    }
    /* A token contains the name that the client has given, so that must be the full one. */
    const struct roles_user *user = user_names_find(roles, change->user);
    if (user != NULL && change->token.size == 0) {
        memcpy(change->user, user->name, sizeof(change->user));
    }
    return 0;
}
