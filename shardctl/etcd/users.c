/* See users.h. A role is complete before a user gets it, and is deleted after its users. So a
 * repeated command continues an interrupted one. */
#include "shardctl/etcd/users.h"

#include "base/rng.h"
#include "cluster/policy/user_names.h"
#include "proto/etcd/user.h"
#include "shardctl/node/issue.h"
#include "shardctl/node/report.h"

enum { STEM_BYTES_MAX = ETCD_NAME_BYTES_MAX - ETCD_USER_SUFFIX_BYTES };

static struct roles_change role_change(const struct keyspace *keyspace, bool read_only,
                                       enum roles_change_kind kind)
{
    struct roles_change change = {.kind = kind};
    (void)snprintf(change.role, sizeof(change.role), "etcd:%s%s", keyspace->name,
                   read_only ? ":read" : "");
    if (kind == ROLES_ROLE_GRANT) {
        change.rights = read_only ? RIGHT_READ : RIGHT_READ | RIGHT_WRITE;
        change.prefix = buf_view(&keyspace->prefix);
    }
    return change;
}

static const struct roles_role *find_role(const struct keyspace *keyspace,
                                          const struct roles *roles, bool read_only)
{
    const struct roles_change change = role_change(keyspace, read_only, ROLES_ROLE_ADD);
    return roles_find_role(roles, change.role);
}

static bool holds_role(const struct roles_user *user, const struct roles_role *role)
{
    bool found = false;
    for (uint32_t i = 0; role != NULL && i < user->role_count; i++) {
        found |= strcmp(user->roles[i], role->name) == 0;
    }
    return found;
}

static const struct roles_user *find_user(const struct roles *roles, const char *stem)
{
    const struct roles_user *found = user_names_find(roles, stem);
    for (uint32_t i = 0; found == NULL && i < roles->user_count; i++) {
        const struct roles_user *user = &roles->users[i];
        /* One without roles has lost its access, and its certificates must not regain it. */
        if (user->role_count > 0 && strncmp(user->name, stem, strlen(stem)) == 0 &&
            etcd_is_user_suffix(user->name + strlen(stem))) {
            found = user;
        }
    }
    return found;
}

int keyspace_fetch_policy(const struct keyspace *keyspace, const struct keyspace_user *user,
                          struct roles *out)
{
    const struct roles_change change = role_change(keyspace, false, ROLES_ROLE_ADD);
    return ctl_fetch_excerpt(keyspace->ctl, user->stem, change.role, out);
}

int keyspace_choose_user(const struct keyspace *keyspace, const struct roles *roles,
                         struct keyspace_user *user)
{
    if (!keyspace->exists && keyspace_has_policy(keyspace, roles)) {
        return ctl_fail(keyspace->ctl, CTL_NOT_DONE,
                        "the roles of an earlier keyspace remain; restore it, or run 'shardctl "
                        "etcd delete %s' first",
                        keyspace->name);
    }
    const struct roles_change grant = role_change(keyspace, user->read_only, ROLES_ROLE_GRANT);
    const struct roles_role *role = roles_find_role(roles, grant.role);
    const struct roles_user *existing = find_user(roles, user->stem);
    if (existing != NULL) {
        memcpy(user->name, existing->name, sizeof(user->name));
    } else if (strlen(user->stem) > STEM_BYTES_MAX) {
        return ctl_usage(keyspace->ctl,
                         "the user name '%s' is too long; give --user up to %d characters",
                         user->stem, STEM_BYTES_MAX);
    } else {
        (void)snprintf(user->name, sizeof(user->name), "%s" ETCD_USER_SUFFIX_FORMAT, user->stem,
                       (uint32_t)rng_seed_from_system());
    }
    if (existing != NULL && existing->role_count > (holds_role(existing, role) ? 1U : 0U)) {
        return ctl_fail(keyspace->ctl, CTL_NOT_DONE,
                        "user '%s' exists with other roles; choose another --user", user->name);
    }
    for (uint32_t i = 0; role != NULL && i < role->permission_count; i++) {
        const struct roles_permission *granted = &role->permissions[i];
        if (granted->rights != grant.rights ||
            !bytes_equal(bytes_of(granted->prefix, granted->prefix_size), grant.prefix)) {
            return ctl_fail(keyspace->ctl, CTL_NOT_DONE,
                            "role '%s' exists with other permissions; see 'shardctl role list'",
                            role->name);
        }
    }
    return CTL_DONE;
}

static int issue_if_possible(struct ctl *ctl, const struct keyspace_user *user, bool *has_ca)
{
    struct msg_query_response response = {0};
    json_t *report = NULL;
    int code = ctl_query_more(ctl, (struct msg_query_request){.latest = true}, &response);
    code = code == CTL_DONE && response.has_nodes ? report_fetch(ctl, &report) : code;
    *has_ca = json_is_object(json_object_get(report, "certificates"));
    json_decref(report);
    msg_query_response_deinit(&response);
    const struct issue_options options = {.user = user->name,
                                          .dir = user->dir,
                                          .file_stem = user->stem,
                                          .ttl_ns = user->ttl_ns,
                                          .is_silent = true};
    return *has_ca ? issue_certificate(ctl, &options) : code;
}

int keyspace_add_user(const struct keyspace *keyspace, const struct roles *roles,
                      const struct keyspace_user *user, bool *has_certificate)
{
    struct ctl *ctl = keyspace->ctl;
    const struct roles_role *role = find_role(keyspace, roles, user->read_only);
    const struct roles_user *existing = roles_find_user(roles, user->name);
    struct roles_change change = role_change(keyspace, user->read_only, ROLES_ROLE_ADD);
    int code = role == NULL ? ctl_change_roles(ctl, &change) : CTL_DONE;
    if (code == CTL_DONE && (role == NULL || role->permission_count == 0)) {
        change = role_change(keyspace, user->read_only, ROLES_ROLE_GRANT);
        code = ctl_change_roles(ctl, &change);
    }
    if (code == CTL_DONE && existing == NULL) {
        code = ctl_add_user(ctl, user->name, change.role, BYTES_EMPTY, 0);
    } else if (code == CTL_DONE && existing->role_count == 0) {
        change = role_change(keyspace, user->read_only, ROLES_USER_GRANT);
        memcpy(change.user, existing->name, sizeof(change.user));
        code = ctl_change_roles(ctl, &change);
    }
    if (code != CTL_DONE) {
        return code;
    }
    ctl_await_roles(ctl);
    return issue_if_possible(ctl, user, has_certificate);
}

bool keyspace_has_policy(const struct keyspace *keyspace, const struct roles *roles)
{
    return find_role(keyspace, roles, false) != NULL || find_role(keyspace, roles, true) != NULL;
}

static int revoke_permissions(const struct keyspace *keyspace, const struct roles_role *role)
{
    int code = CTL_DONE;
    for (uint32_t i = 0; i < role->permission_count && code == CTL_DONE; i++) {
        const struct roles_permission *granted = &role->permissions[i];
        struct roles_change change = {.kind = ROLES_ROLE_REVOKE,
                                      .rights = granted->rights,
                                      .prefix = bytes_of(granted->prefix, granted->prefix_size)};
        memcpy(change.role, role->name, sizeof(change.role));
        if (bytes_has_prefix(change.prefix, buf_view(&keyspace->prefix))) {
            code = ctl_change_roles(keyspace->ctl, &change);
        }
    }
    return code;
}

int keyspace_remove_policy(const struct keyspace *keyspace, const struct roles *roles)
{
    struct ctl *ctl = keyspace->ctl;
    const struct roles_role *own[] = {find_role(keyspace, roles, false),
                                      find_role(keyspace, roles, true)};
    struct roles_change change = {.kind = ROLES_QUOTA_REMOVE,
                                  .prefix = buf_view(&keyspace->prefix)};
    int code = quotas_find(&roles->quotas, "", change.prefix) != NULL
                   ? ctl_change_roles(ctl, &change)
                   : CTL_DONE;
    for (uint32_t i = 0; i < roles->role_count && code == CTL_DONE; i++) {
        code = revoke_permissions(keyspace, &roles->roles[i]);
    }
    for (uint32_t i = 0; i < roles->user_count && code == CTL_DONE; i++) {
        const struct roles_user *user = &roles->users[i];
        uint32_t held = (uint32_t)holds_role(user, own[0]) + holds_role(user, own[1]);
        change = (struct roles_change){.kind = ROLES_USER_DELETE};
        memcpy(change.user, user->name, sizeof(change.user));
        code = held > 0 && held == user->role_count ? ctl_change_roles(ctl, &change) : code;
    }
    for (size_t i = 0; i < 2 && code == CTL_DONE; i++) {
        change = role_change(keyspace, i == 1, ROLES_ROLE_DELETE);
        code = own[i] != NULL ? ctl_change_roles(ctl, &change) : code;
    }
    if (code == CTL_DONE) {
        ctl_await_roles(ctl);
    }
    return code;
}
