/* See etcd_access.h. */
#include "server/auth/etcd/etcd_access.h"

#include "base/node/link.h"
#include "proto/etcd/prefix.h"
#include "proto/etcd/user.h"
#include "server/auth/auth_internal.h"
#include "server/auth/forwarded.h"

struct inquiry {
    const struct rules *rules;
    const struct roles_user *gateway;
    bool gateway_uses_all;
    struct bytes default_prefix;
};

/* The keyspaces that a user's permissions name. */
struct named {
    struct bytes prefix; /* of one that the gateway may use */
    bool is_ambiguous;   /* the gateway may use several */
    bool has_any;
};

static bool gateway_may(const struct inquiry *inquiry, enum right right, struct bytes prefix)
{
    return inquiry->gateway_uses_all ||
           roles_may_key(&inquiry->rules->roles, inquiry->gateway, right, prefix);
}

static struct named find_named(const struct inquiry *inquiry, const struct roles_user *user)
{
    struct named named = {0};
    for (uint32_t i = 0; user != NULL && i < user->role_count; i++) {
        const struct roles_role *role = roles_find_role(&inquiry->rules->roles, user->roles[i]);
        for (uint32_t k = 0; role != NULL && k < role->permission_count; k++) {
            const struct roles_permission *granted = &role->permissions[k];
            struct bytes prefix = bytes_of(granted->prefix, granted->prefix_size);
            bool names_one = etcd_keyspace_of_prefix(prefix).size > 0;
            named.has_any |= names_one;
            if (names_one && gateway_may(inquiry, RIGHT_READ, prefix)) {
                named.is_ambiguous |= named.prefix.size > 0 && !bytes_equal(named.prefix, prefix);
                named.prefix = prefix;
            }
        }
    }
    return named;
}

struct identity {
    const struct roles_user *user; /* or NULL */
    bool is_tenant;                /* even of a deleted keyspace */
    bool is_withdrawn;             /* its certificate is revoked or has expired */
};

/* Not auth__has_expired: the time is unverified, and must not schedule a review of all streams. */
static bool has_passed(const struct inquiry *inquiry, uint64_t time_ms)
{
    return time_ms <= node_link_time_ms(inquiry->rules->auth->clock);
}

static bool identify_by_certificate(const struct inquiry *inquiry, struct bytes client,
                                    struct identity *out)
{
    const struct roles *roles = &inquiry->rules->roles;
    struct certificate certificate;
    struct bytes names;
    if (!forwarded_decode(client, &certificate, &names)) {
        return false;
    }
    for (size_t at = 0; at < names.size && out->user == NULL;) {
        const char *name = (const char *)names.data + at;
        out->user = roles_find_user(roles, name);
        out->is_tenant |= etcd_is_user_suffix(strrchr(name, '.'));
        at += strlen(name) + 1;
    }
    out->is_withdrawn = revocations_contain(&roles->revoked, &certificate.id) ||
                        has_passed(inquiry, certificate.expires_ms);
    return true;
}

/* No handshake has authenticated this client, so its token must be valid also while authorization is off. */
static bool identify_by_token(const struct inquiry *inquiry, struct bytes client,
                              struct identity *out)
{
    char name[ROLES_NAME_BYTES_MAX];
    uint64_t expires_ms = 0;
    if (client.data[client.size - 1] != '\0') {
        return false;
    }
    out->user =
        token_user(&inquiry->rules->roles, (const char *)client.data + 1, name, &expires_ms);
    out->is_tenant = etcd_is_user_suffix(strrchr(name, '.'));
    return out->user != NULL && (expires_ms == 0 || !has_passed(inquiry, expires_ms));
}

/* Sets *keyspace if the client may use one. */
static enum etcd_verdict decide(const struct inquiry *inquiry, struct bytes client,
                                struct bytes *keyspace)
{
    const struct roles *roles = &inquiry->rules->roles;
    struct identity identity = {0};
    if (client.size > 0 && client.data[0] == ETCD_CLIENT_HAS_TOKEN) {
        if (!identify_by_token(inquiry, client, &identity)) {
            return ETCD_VERDICT_INVALID_TOKEN;
        }
    } else if (!identify_by_certificate(inquiry, client, &identity)) {
        return ETCD_VERDICT_INVALID_CERTIFICATE;
    }
    const struct roles_user *user = identity.user;
    struct named named = find_named(inquiry, user);
    struct bytes prefix = named.prefix.size > 0 ? named.prefix : inquiry->default_prefix;
    bool is_open = !roles->enabled && !named.has_any && !identity.is_tenant;
    if (named.is_ambiguous) {
        return ETCD_VERDICT_AMBIGUOUS;
    }
    if (!gateway_may(inquiry, RIGHT_READ, prefix) ||
        !(is_open || roles_may_key(roles, user, RIGHT_READ, prefix))) {
        return ETCD_VERDICT_DENIED;
    }
    if (identity.is_withdrawn) {
        return ETCD_VERDICT_INVALID_CERTIFICATE;
    }
    *keyspace = etcd_keyspace_of(prefix);
    bool may_write = is_open || roles_may_key(roles, user, RIGHT_WRITE, prefix);
    return may_write && gateway_may(inquiry, RIGHT_WRITE, prefix) ? ETCD_VERDICT_READ_WRITE
                                                                  : ETCD_VERDICT_READ;
}

int auth_check_etcd_access(struct auth *auth, const struct rpc_caller *gateway,
                           const struct msg_etcd_access_request *request, struct buf *out)
{
    if (!etcd_name_is_valid(request->default_keyspace)) {
        return ERR_INVALID;
    }
    char name[ROLES_NAME_BYTES_MAX];
    struct buf prefix = {0};
    auth_user_of(auth, gateway, name);
    etcd_row_prefix(request->default_keyspace, &prefix);
    struct rules *rules = rules_ref(auth);
    const struct inquiry inquiry = {.rules = rules,
                                    .gateway = roles_find_user(&rules->roles, name),
                                    .gateway_uses_all = auth_is_server(auth, gateway),
                                    .default_prefix = buf_view(&prefix)};
    struct reader clients = reader_of(request->clients);
    for (size_t i = 0; i < ETCD_ACCESS_CLIENTS_MAX && reader_left(&clients) > 0; i++) {
        struct bytes keyspace = BYTES_EMPTY;
        put_u8(out,
               (uint8_t)decide(&inquiry, get_sized(&clients, ETCD_ACCESS_BYTES_MAX), &keyspace));
        put_sized(out, keyspace);
    }
    rules_unref(rules);
    buf_deinit(&prefix);
    return reader_done(&clients) ? 0 : ERR_INVALID;
}
