/* See entries.h. */
#include "cluster/policy/roles/entries.h"
#include "base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Upper bounds for the encoding, without the names and prefixes. */
enum {
    VARINT_BYTES = 10,
    LENGTH_BYTES = 2,
    FIXED_BYTES = 128,
    REVOCATION_BYTES = CERTIFICATE_SERIAL_DIGITS_MAX + CERTIFICATE_KEY_HASH_BYTES + 2,
    HOST_BYTES = 3 * VARINT_BYTES,
};

bool roles_change_is_local(const struct roles *roles, const struct roles_change *change)
{
    static const enum roles_change_kind KINDS[] = {
        ROLES_USER_ADD,    ROLES_USER_CREATE, ROLES_USER_DELETE, ROLES_USER_TOKEN,
        ROLES_USER_GRANT,  ROLES_USER_REVOKE, ROLES_USER_ROTATE, ROLES_USER_TOKEN_TTL,
        ROLES_ROLE_ADD,    ROLES_ROLE_GRANT,  ROLES_ROLE_REVOKE, ROLES_QUOTA_SET,
        ROLES_QUOTA_REMOVE};
    bool is_listed = false;
    for (size_t i = 0; i < sizeof(KINDS) / sizeof(KINDS[0]); i++) {
        is_listed |= change->kind == KINDS[i];
    }
    return is_listed && change->hosts.size == 0 &&
           (change->foundation == 0 || change->foundation == roles->foundation);
}

struct roles_names roles_names_of(const struct roles_change *change)
{
    bool is_quota = change->kind == ROLES_QUOTA_SET || change->kind == ROLES_QUOTA_REMOVE;
    return (struct roles_names){change->user, change->role,
                                is_quota ? change->prefix : BYTES_EMPTY};
}

/* ---- sizes; each takes NULL ---- */

static size_t user_bytes(const struct roles_user *user)
{
    if (user == NULL) {
        return 0;
    }
    size_t bytes = strlen(user->name) + LENGTH_BYTES + 5;
    bytes += user->has_token ? ROLES_TOKEN_BYTES : 0;
    bytes += user->token_expires_ms != 0 ? VARINT_BYTES : 0;
    bytes += user->node_version != 0 ? VARINT_BYTES : 0;
    bytes += user->rotation.ends_ms != 0 ? ROLES_TOKEN_BYTES + 2 * VARINT_BYTES : 0;
    for (uint32_t i = 0; i < user->role_count; i++) {
        bytes += strlen(user->roles[i]) + LENGTH_BYTES;
    }
    return bytes;
}

static size_t role_bytes(const struct roles_role *role)
{
    size_t bytes = role != NULL ? strlen(role->name) + LENGTH_BYTES + 1 : 0;
    for (uint32_t i = 0; role != NULL && i < role->permission_count; i++) {
        bytes += (size_t)role->permissions[i].prefix_size + LENGTH_BYTES + 1;
    }
    return bytes;
}

static size_t quota_bytes(const struct quota *quota)
{
    return quota != NULL ? strlen(quota->user) + quota->prefix_size +
                               (size_t)2 * (LENGTH_BYTES + VARINT_BYTES)
                         : 0;
}

size_t roles_count_entry_bytes(const struct roles *roles)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < roles->user_count; i++) {
        bytes += user_bytes(&roles->users[i]);
    }
    for (uint32_t i = 0; i < roles->role_count; i++) {
        bytes += role_bytes(&roles->roles[i]);
    }
    for (uint32_t i = 0; i < roles->quotas.count; i++) {
        bytes += quota_bytes(&roles->quotas.all[i]);
    }
    return bytes;
}

size_t roles_bound_bytes(const struct roles *roles, size_t entry_bytes)
{
    size_t bytes = FIXED_BYTES + entry_bytes + (size_t)roles->revoked.count * REVOCATION_BYTES;
    for (uint32_t i = 0; i < roles->hosts.count; i++) {
        bytes += strlen(roles->hosts.items[i].name) + HOST_BYTES;
    }
    return bytes;
}

/* ---- sorted arrays of structs that begin with their name ---- */

static uint32_t lower_bound(const void *items, uint32_t count, size_t item_bytes, const char *name)
{
    uint32_t low = 0;
    for (uint32_t high = count; low < high;) {
        uint32_t middle = low + (high - low) / 2;
        if (strcmp((const char *)items + middle * item_bytes, name) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

uint32_t roles_first_user_from(const struct roles *roles, const char *name)
{
    return lower_bound(roles->users, roles->user_count, sizeof(*roles->users), name);
}

static uint32_t first_role_from(const struct roles *roles, const char *name)
{
    return lower_bound(roles->roles, roles->role_count, sizeof(*roles->roles), name);
}

struct splice {
    uint32_t slot;
    bool removes;
    const void *inserted; /* or NULL */
    size_t item_bytes;
};

/* takes and gives `items` */
static void *splice(void *items, uint32_t *count, struct splice edit)
{
    uint8_t *all = items;
    uint32_t from = edit.slot + edit.removes;
    uint32_t to = edit.slot + (edit.inserted != NULL);
    if (to > from) {
        all = mem_realloc(all, ((size_t)*count + 1) * edit.item_bytes);
    }
    ASSERT(all != NULL || (from == edit.slot && to == edit.slot));
    if (to != from) {
        memmove(all + to * edit.item_bytes, all + from * edit.item_bytes,
                (*count - from) * edit.item_bytes);
    }
    if (edit.inserted != NULL) {
        memcpy(all + edit.slot * edit.item_bytes, edit.inserted, edit.item_bytes);
    }
    *count = *count + to - from;
    return all;
}

/* ---- copying ---- */

static void copy_user(struct roles *to, const struct roles *from, const char *name)
{
    const struct roles_user *former = roles_find_user(to, name);
    const struct roles_user *user = roles_find_user(from, name);
    struct roles_user copy = {0};
    if (user != NULL) {
        copy = *user;
        copy.roles = copy.role_count > 0
                         ? mem_dup(user->roles, copy.role_count * sizeof(*copy.roles))
                         : NULL;
    }
    to->entry_bytes += user_bytes(user) - user_bytes(former);
    free(former != NULL ? former->roles : NULL);
    to->users = splice(to->users, &to->user_count,
                       (struct splice){roles_first_user_from(to, name), former != NULL,
                                       user != NULL ? &copy : NULL, sizeof(copy)});
}

static void copy_role(struct roles *to, const struct roles *from, const char *name)
{
    const struct roles_role *former = roles_find_role(to, name);
    const struct roles_role *role = roles_find_role(from, name);
    struct roles_role copy = {0};
    if (role != NULL) {
        copy = *role;
        copy.permissions =
            copy.permission_count > 0
                ? mem_dup(role->permissions, copy.permission_count * sizeof(*copy.permissions))
                : NULL;
    }
    to->entry_bytes += role_bytes(role) - role_bytes(former);
    free(former != NULL ? former->permissions : NULL);
    to->roles = splice(to->roles, &to->role_count,
                       (struct splice){first_role_from(to, name), former != NULL,
                                       role != NULL ? &copy : NULL, sizeof(copy)});
}

static void copy_quota(struct roles *to, const struct roles *from, struct roles_names names)
{
    const struct quota *former = quotas_find(&to->quotas, names.user, names.prefix);
    const struct quota *quota = quotas_find(&from->quotas, names.user, names.prefix);
    to->entry_bytes += quota_bytes(quota) - quota_bytes(former);
    to->quotas.all = splice(to->quotas.all, &to->quotas.count,
                            (struct splice){quotas_slot(&to->quotas, names.user, names.prefix),
                                            former != NULL, quota, sizeof(*quota)});
}

void roles_copy_entries(struct roles *to, const struct roles *from, struct roles_names names)
{
    copy_user(to, from, names.user);
    copy_role(to, from, names.role);
    copy_quota(to, from, names);
}

void roles_copy_user(struct roles *to, const struct roles *from, const char *name)
{
    const struct roles_user *user = roles_find_user(from, name);
    copy_user(to, from, name);
    for (uint32_t i = 0; user != NULL && i < user->role_count; i++) {
        copy_role(to, from, user->roles[i]);
    }
}

static struct roles scalars_of(const struct roles *roles)
{
    return (struct roles){.version = roles->version,
                          .foundation = roles->foundation,
                          .inherited_version = roles->inherited_version,
                          .secret = roles->secret,
                          .enabled = roles->enabled};
}

void roles_init_part(struct roles *out, const struct roles *from, struct roles_names names)
{
    *out = scalars_of(from);
    if (from->hosts.count > 0) {
        hosts_add(&out->hosts, &from->hosts.items[0]);
    }
    roles_copy_entries(out, from, names);
}

static void copy_users_with_suffix(struct roles *to, const struct roles *from, const char *stem,
                                   char separator)
{
    char prefix[ROLES_NAME_BYTES_MAX + 1];
    size_t size = (size_t)snprintf(prefix, sizeof(prefix), "%s%c", stem, separator);
    for (uint32_t i = roles_first_user_from(from, prefix);
         i < from->user_count && strncmp(from->users[i].name, prefix, size) == 0; i++) {
        roles_copy_user(to, from, from->users[i].name);
    }
}

void roles_excerpt(const struct roles *roles, const struct roles_filter *filter, struct roles *out)
{
    *out = scalars_of(roles);
    for (uint32_t i = 0; i < roles->hosts.count; i++) {
        hosts_add(&out->hosts, &roles->hosts.items[i]);
    }
    if (roles->revoked.count > 0) {
        out->revoked.count = roles->revoked.count;
        out->revoked.items =
            mem_dup(roles->revoked.items, roles->revoked.count * sizeof(*roles->revoked.items));
    }
    if (filter->user[0] != '\0') {
        roles_copy_user(out, roles, filter->user);
        copy_users_with_suffix(out, roles, filter->user, '.');
        copy_users_with_suffix(out, roles, filter->user, '~');
    }
    if (filter->role[0] != '\0') {
        char prefix[ROLES_NAME_BYTES_MAX + 1];
        size_t size = (size_t)snprintf(prefix, sizeof(prefix), "%s:", filter->role);
        copy_role(out, roles, filter->role);
        for (uint32_t i = first_role_from(roles, prefix);
             i < roles->role_count && strncmp(roles->roles[i].name, prefix, size) == 0; i++) {
            copy_role(out, roles, roles->roles[i].name);
        }
    }
}
