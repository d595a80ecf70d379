/* See roles.h. */
#include "cluster/policy/roles.h"

#include "base/assert.h"
#include "base/codec.h"
#include "cluster/policy/backup_user.h"
#include "cluster/policy/roles/entries.h"
#include "proto/limits.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- life ---- */

void roles_init(struct roles *roles)
{
    *roles = (struct roles){0};
}

static void user_deinit(struct roles_user *user)
{
    free(user->roles);
}

static void role_deinit(struct roles_role *role)
{
    free(role->permissions);
}

void roles_deinit(struct roles *roles)
{
    for (uint32_t i = 0; i < roles->user_count; i++) {
        user_deinit(&roles->users[i]);
    }
    for (uint32_t i = 0; i < roles->role_count; i++) {
        role_deinit(&roles->roles[i]);
    }
    free(roles->users);
    free(roles->roles);
    quotas_deinit(&roles->quotas);
    revocations_deinit(&roles->revoked);
    hosts_deinit(&roles->hosts);
    roles_init(roles);
}

/* ---- finding ---- */

/* Both tables are arrays of structs that begin with their name. */
static uint32_t slot_of(const void *items, uint32_t count, size_t item_bytes, const char *name,
                        bool *found)
{
    uint32_t low = 0;
    uint32_t high = count;
    *found = false;
    while (low < high && !*found) {
        uint32_t middle = low + (high - low) / 2;
        int order = strcmp((const char *)items + middle * item_bytes, name);
        *found = order == 0;
        low = order < 0 ? middle + 1 : low;
        high = order < 0 ? high : middle;
    }
    return *found ? high : low;
}
static_assert(offsetof(struct roles_user, name) == 0 && offsetof(struct roles_role, name) == 0,
              "slot_of reads it there");

static struct roles_user *find_user(const struct roles *roles, const char *name)
{
    bool found;
    uint32_t slot =
        slot_of(roles->users, roles->user_count, sizeof(struct roles_user), name, &found);
    return found ? &roles->users[slot] : NULL;
}

static struct roles_role *find_role(const struct roles *roles, const char *name)
{
    bool found;
    uint32_t slot =
        slot_of(roles->roles, roles->role_count, sizeof(struct roles_role), name, &found);
    return found ? &roles->roles[slot] : NULL;
}

const struct roles_user *roles_find_user(const struct roles *roles, const char *name)
{
    return name[0] != '\0' ? find_user(roles, name) : NULL;
}

static bool is_fixed(const char *role)
{
    return strcmp(role, ROLES_ADMIN) == 0 || strcmp(role, ROLES_NODE) == 0;
}

/* ---- judging ---- */

static bool has_role(const struct roles_user *user, const char *role)
{
    for (uint32_t i = 0; i < user->role_count; i++) {
        if (strcmp(user->roles[i], role) == 0) {
            return true;
        }
    }
    return false;
}

uint32_t roles_rights(const struct roles *roles, const struct roles_user *user)
{
    uint32_t rights = 0;
    if (user == NULL) {
        return 0;
    }
    if (has_role(user, ROLES_ADMIN)) {
        rights |= RIGHT_ADMIN | RIGHT_READ | RIGHT_WRITE;
    }
    if (has_role(user, ROLES_NODE)) {
        rights |= RIGHT_NODE;
    }
    if (backup_is_runner_user(user->name)) {
        rights |= RIGHT_READ;
    }
    for (uint32_t i = 0; i < user->role_count; i++) {
        const struct roles_role *role = find_role(roles, user->roles[i]);
        for (uint32_t k = 0; role != NULL && k < role->permission_count; k++) {
            rights |= role->permissions[k].rights;
        }
    }
    return rights;
}

/* Every key before `end` that does not come before `prefix` begins with it. */
static bool ends_within(struct bytes prefix, struct bytes end)
{
    if (end.size == 0) {
        return false;
    }
    if (bytes_has_prefix(end, prefix)) {
        return true;
    }
    /* The first key behind all that begin with the prefix. */
    size_t size = prefix.size;
    while (size > 0 && prefix.data[size - 1] == 0xff) {
        size--;
    }
    return size > 0 && end.size == size && memcmp(end.data, prefix.data, size - 1) == 0 &&
           end.data[size - 1] == prefix.data[size - 1] + 1;
}

/* Every key behind `start` that does not come behind those that begin with `prefix` begins with
 * it: `start` does, or is the last key before them, as clients say "from". */
static bool begins_within(struct bytes prefix, struct bytes start)
{
    if (start.size == 0) {
        return false;
    }
    if (bytes_has_prefix(start, prefix)) {
        return true;
    }
    size_t last = prefix.size - 1;
    if (prefix.data[last] == 0) {
        return bytes_equal(start, bytes_of(prefix.data, last));
    }
    bool right = start.size == KEY_BYTES_MAX && memcmp(start.data, prefix.data, last) == 0 &&
                 start.data[last] == prefix.data[last] - 1;
    for (size_t i = last + 1; right && i < start.size; i++) {
        right = start.data[i] == 0xff;
    }
    return right;
}

const struct roles_role *roles_find_role(const struct roles *roles, const char *name)
{
    return find_role(roles, name);
}

bool roles_range_is_within(const struct roles_range *range, struct bytes prefix)
{
    return prefix.size == 0 || bytes_has_prefix(range->prefix, prefix) ||
           (begins_within(prefix, range->after) && ends_within(prefix, range->before));
}

static bool covers(const struct roles_permission *permission, const struct roles_range *range)
{
    return roles_range_is_within(range, bytes_of(permission->prefix, permission->prefix_size));
}

bool roles_may_range(const struct roles *roles, const struct roles_user *user, enum right right,
                     const struct roles_range *range)
{
    if (user == NULL) {
        return false;
    }
    if (has_role(user, ROLES_ADMIN) || (right == RIGHT_READ && backup_is_runner_user(user->name))) {
        return true;
    }
    for (uint32_t i = 0; i < user->role_count; i++) {
        const struct roles_role *role = find_role(roles, user->roles[i]);
        for (uint32_t k = 0; role != NULL && k < role->permission_count; k++) {
            if ((role->permissions[k].rights & right) != 0 &&
                covers(&role->permissions[k], range)) {
                return true;
            }
        }
    }
    return false;
}

bool roles_may_use_part(const struct roles *roles, const struct roles_user *user,
                        struct bytes prefix)
{
    for (uint32_t i = 0; user != NULL && i < user->role_count; i++) {
        const struct roles_role *role = find_role(roles, user->roles[i]);
        for (uint32_t k = 0; role != NULL && k < role->permission_count; k++) {
            const struct roles_permission *granted = &role->permissions[k];
            if (bytes_has_prefix(bytes_of(granted->prefix, granted->prefix_size), prefix)) {
                return true;
            }
        }
    }
    return false;
}

bool roles_may_key(const struct roles *roles, const struct roles_user *user, enum right right,
                   struct bytes key)
{
    return roles_may_range(roles, user, right, &(struct roles_range){.prefix = key});
}

const char *roles_rights_text(uint32_t rights)
{
    switch (rights) {
    case RIGHT_READ:
        return "read";
    case RIGHT_WRITE:
        return "write";
    case RIGHT_READ | RIGHT_WRITE:
        return "read and write";
    case RIGHT_ADMIN:
        return "admin";
    case RIGHT_NODE:
        return "node";
    default:
        return rights == 0 ? "none" : "several";
    }
}

/* ---- changing ---- */

#define FAIL(error, ...) (snprintf(why, why_size, __VA_ARGS__), (error))

/* Names stand in tokens, messages and command lines. */
static bool is_name(const char *name)
{
    for (const char *at = name; *at != '\0'; at++) {
        if (*at <= ' ' || *at > '~') {
            return false;
        }
    }
    return name[0] != '\0';
}

static void *insert(void *items, uint32_t *count, size_t item_bytes, uint32_t slot)
{
    uint8_t *all = mem_realloc(items, (*count + 1) * item_bytes);
    memmove(all + (slot + 1) * item_bytes, all + slot * item_bytes, (*count - slot) * item_bytes);
    memset(all + slot * item_bytes, 0, item_bytes);
    (*count)++;
    return all;
}

static void take_out(void *items, uint32_t *count, size_t item_bytes, uint32_t slot)
{
    uint8_t *all = items;
    (*count)--;
    memmove(all + slot * item_bytes, all + (slot + 1) * item_bytes, (*count - slot) * item_bytes);
}

static struct roles_user *add_user(struct roles *roles, const char *name)
{
    bool found;
    uint32_t slot =
        slot_of(roles->users, roles->user_count, sizeof(struct roles_user), name, &found);
    ASSERT(!found);
    roles->users = insert(roles->users, &roles->user_count, sizeof(struct roles_user), slot);
    snprintf(roles->users[slot].name, ROLES_NAME_BYTES_MAX, "%s", name);
    return &roles->users[slot];
}

static struct roles_role *add_role(struct roles *roles, const char *name)
{
    bool found;
    uint32_t slot =
        slot_of(roles->roles, roles->role_count, sizeof(struct roles_role), name, &found);
    ASSERT(!found);
    roles->roles = insert(roles->roles, &roles->role_count, sizeof(struct roles_role), slot);
    snprintf(roles->roles[slot].name, ROLES_NAME_BYTES_MAX, "%s", name);
    return &roles->roles[slot];
}

static void user_take_role(struct roles_user *user, const char *role)
{
    user->roles = mem_realloc(user->roles, (user->role_count + 1) * sizeof(*user->roles));
    snprintf(user->roles[user->role_count++], ROLES_NAME_BYTES_MAX, "%s", role);
}

static void user_drop_role(struct roles_user *user, const char *role)
{
    for (uint32_t i = 0; i < user->role_count; i++) {
        if (strcmp(user->roles[i], role) == 0) {
            take_out(user->roles, &user->role_count, sizeof(*user->roles), i);
            return;
        }
    }
}

static void user_set_token(struct roles_user *user, struct bytes token)
{
    user->has_token = token.size > 0;
    user->token_expires_ms = 0;
    user->rotation = (struct token_rotation){0};
    memset(user->token, 0, sizeof(user->token));
    if (user->has_token) {
        memcpy(user->token, token.data, sizeof(user->token));
    }
}

static int change_user(struct roles *roles, const struct roles_change *change, char *why,
                       size_t why_size)
{
    struct roles_user *user = find_user(roles, change->user);
    if (change->kind == ROLES_USER_ADD) {
        if (!is_name(change->user)) {
            return FAIL(ERR_INVALID,
                        "a user name must have 1 to 255 printable characters and no spaces");
        }
        if (user != NULL) {
            return FAIL(ERR_EXISTS, "user '%s' already exists", change->user);
        }
        user_set_token(add_user(roles, change->user), change->token);
        return 0;
    }
    if (user == NULL) {
        return FAIL(ERR_NOT_FOUND, "there is no user '%s'", change->user);
    }
    if (change->kind == ROLES_USER_ROTATE) {
        const char *reason = NULL;
        int error = token_rotation_change(user, change, &reason);
        return error == 0 ? 0 : FAIL(error, "user '%.64s': %s", change->user, reason);
    }
    if (change->kind == ROLES_USER_DELETE) {
        user_deinit(user);
        take_out(roles->users, &roles->user_count, sizeof(*user), (uint32_t)(user - roles->users));
        (void)quotas_remove(&roles->quotas, change->user, BYTES_EMPTY); /* it may have had none */
    } else if (change->kind == ROLES_USER_TOKEN) {
        user_set_token(user, change->token);
    } else if (change->kind == ROLES_USER_TOKEN_TTL) {
        if (change->token.size == 0 || change->ttl_ms == 0 || change->ttl_ms > INT64_MAX / 2) {
            return FAIL(ERR_INVALID, "an expiring token needs a hash and a TTL of at least 1 ms");
        }
        user_set_token(user, change->token);
        user->token_expires_ms = change->at_ms + change->ttl_ms;
    } else if (!is_fixed(change->role) && find_role(roles, change->role) == NULL) {
        return FAIL(ERR_NOT_FOUND, "there is no role '%s'", change->role);
    } else if (change->kind == ROLES_USER_REVOKE) {
        if (!has_role(user, change->role)) {
            return FAIL(ERR_NOT_FOUND, "user '%.100s' has no role '%.100s'", change->user,
                        change->role);
        }
        user_drop_role(user, change->role);
    } else if (has_role(user, change->role)) {
        return FAIL(ERR_EXISTS, "user '%.100s' already has the role '%.100s'", change->user,
                    change->role);
    } else if (user->role_count == ROLES_OF_USER_MAX) {
        return FAIL(ERR_TABLE_FULL, "user '%.100s' has reached the limit of %d roles", change->user,
                    ROLES_OF_USER_MAX);
    } else {
        user_take_role(user, change->role);
        if (strcmp(change->role, ROLES_NODE) == 0 && roles->hosts.count > 0) {
            user->node_version = roles->version;
        }
    }
    return 0;
}

static int create_user(struct roles *roles, const struct roles_change *change, char *why,
                       size_t why_size)
{
    struct roles_change step = *change;
    step.kind = ROLES_USER_ADD;
    int error = change_user(roles, &step, why, why_size);
    if (error == 0 && change->ttl_ms != 0) {
        step.kind = ROLES_USER_TOKEN_TTL;
        error = change_user(roles, &step, why, why_size);
    }
    if (error == 0 && change->role[0] != '\0') {
        step.kind = ROLES_USER_GRANT;
        error = change_user(roles, &step, why, why_size);
    }
    return error;
}

static struct roles_permission *find_permission(const struct roles_role *role, struct bytes prefix)
{
    for (uint32_t i = 0; i < role->permission_count; i++) {
        struct roles_permission *at = &role->permissions[i];
        if (bytes_equal(bytes_of(at->prefix, at->prefix_size), prefix)) {
            return at;
        }
    }
    return NULL;
}

static void add_permission(struct roles_role *role, uint32_t rights, struct bytes prefix)
{
    role->permissions =
        mem_realloc(role->permissions, (role->permission_count + 1) * sizeof(*role->permissions));
    struct roles_permission *permission = &role->permissions[role->permission_count++];
    *permission = (struct roles_permission){.rights = rights, .prefix_size = (uint16_t)prefix.size};
    if (prefix.size > 0) {
        memcpy(permission->prefix, prefix.data, prefix.size);
    }
}

static int change_permission(struct roles_role *role, const struct roles_change *change, char *why,
                             size_t why_size)
{
    struct roles_permission *known = find_permission(role, change->prefix);
    if (change->rights == 0 || (change->rights & ~(uint32_t)(RIGHT_READ | RIGHT_WRITE)) != 0) {
        return FAIL(ERR_INVALID,
                    "a permission must be read, write or both; for other access, grant the role "
                    "'admin' or 'node'");
    }
    if (change->prefix.size > ROLES_PREFIX_BYTES_MAX) {
        return FAIL(ERR_TOO_LARGE, "the prefix is too long: at most %d bytes are allowed",
                    ROLES_PREFIX_BYTES_MAX);
    }
    if (change->kind == ROLES_ROLE_GRANT) {
        if (known != NULL) {
            known->rights |= change->rights;
        } else if (role->permission_count == ROLES_PERMISSIONS_MAX) {
            return FAIL(ERR_TABLE_FULL, "role '%s' has reached the limit of %d permissions",
                        change->role, ROLES_PERMISSIONS_MAX);
        } else {
            add_permission(role, change->rights, change->prefix);
        }
        return 0;
    }
    if (known == NULL || (known->rights & change->rights) == 0) {
        return FAIL(ERR_NOT_FOUND, "role '%s' has no such permission", change->role);
    }
    known->rights &= ~change->rights;
    if (known->rights == 0) {
        take_out(role->permissions, &role->permission_count, sizeof(*known),
                 (uint32_t)(known - role->permissions));
    }
    return 0;
}

static int change_role(struct roles *roles, const struct roles_change *change, char *why,
                       size_t why_size)
{
    struct roles_role *role = find_role(roles, change->role);
    if (is_fixed(change->role)) {
        return FAIL(ERR_INVALID, "the role '%s' is built in and cannot be changed", change->role);
    }
    if (change->kind == ROLES_ROLE_ADD) {
        if (!is_name(change->role)) {
            return FAIL(ERR_INVALID,
                        "a role name must have 1 to 255 printable characters and no spaces");
        }
        if (role != NULL) {
            return FAIL(ERR_EXISTS, "role '%s' already exists", change->role);
        }
        (void)add_role(roles, change->role);
        return 0;
    }
    if (role == NULL) {
        return FAIL(ERR_NOT_FOUND, "there is no role '%s'", change->role);
    }
    if (change->kind != ROLES_ROLE_DELETE) {
        return change_permission(role, change, why, why_size);
    }
    role_deinit(role);
    take_out(roles->roles, &roles->role_count, sizeof(*role), (uint32_t)(role - roles->roles));
    for (uint32_t i = 0; i < roles->user_count; i++) {
        user_drop_role(&roles->users[i], change->role);
    }
    return 0;
}

static int change_quota(struct roles *roles, const struct roles_change *change, char *why,
                        size_t why_size)
{
    if (change->user[0] != '\0' && find_user(roles, change->user) == NULL) {
        return FAIL(ERR_NOT_FOUND, "there is no user '%s'", change->user);
    }
    if (change->kind == ROLES_QUOTA_SET) {
        return quotas_set(&roles->quotas, change->user, change->prefix, change->operations,
                          change->bytes, why, why_size);
    }
    return quotas_remove(&roles->quotas, change->user, change->prefix)
               ? 0
               : FAIL(ERR_NOT_FOUND, "there is no such quota");
}

static int change_revocation(struct roles *roles, const struct roles_change *change, char *why,
                             size_t why_size)
{
    struct certificate_id id;
    struct reader reader = reader_of(change->certificate);
    if (!certificate_id_decode(&reader, &id) || !reader_done(&reader)) {
        return FAIL(ERR_INVALID, "the certificate ID is malformed");
    }
    if (change->kind == ROLES_CERTIFICATE_UNREVOKE) {
        return revocations_remove(&roles->revoked, &id)
                   ? 0
                   : FAIL(ERR_NOT_FOUND, "certificate %s is not revoked", id.serial);
    }
    return revocations_add(&roles->revoked, &id) == 0
               ? 0
               : FAIL(ERR_TABLE_FULL,
                      "%d certificates are revoked already; remove expired ones with 'shardctl "
                      "cert unrevoke'",
                      REVOCATIONS_MAX);
}

/* Restoring an older state of the same controllers must not readmit a certificate or a host. */
static int keep_exclusions(struct roles *next, const struct roles *present, char *why,
                           size_t why_size)
{
    if (present->hosts.count > 0) {
        hosts_deinit(&next->hosts);
        next->secret = present->secret;
    }
    for (uint32_t i = 0; i < present->hosts.count; i++) {
        hosts_add(&next->hosts, &present->hosts.items[i]);
    }
    for (uint32_t i = 0; i < present->revoked.count; i++) {
        if (revocations_add(&next->revoked, &present->revoked.items[i]) != 0) {
            return FAIL(ERR_TABLE_FULL, "more than %d certificates would be revoked",
                        REVOCATIONS_MAX);
        }
    }
    return 0;
}

static int set_hosts(struct roles *roles, struct bytes encoded, char *why, size_t why_size)
{
    struct hosts members = {0};
    struct reader reader = reader_of(encoded);
    bool valid = hosts_decode(&reader, &members) && reader_done(&reader);
    if (valid) {
        hosts_update(&roles->hosts, &members, roles->version);
    }
    hosts_deinit(&members);
    return valid ? 0 : FAIL(ERR_INVALID, "the list of hosts is malformed");
}

static int restore(struct roles *roles, const struct roles_change *change, char *why,
                   size_t why_size)
{
    uint64_t present = roles->version;
    if (roles_decode(change->state, roles) != 0 || roles->version > INT64_MAX) {
        return FAIL(ERR_INVALID, "the saved users and roles are malformed");
    }
    uint32_t rights = 0;
    for (uint32_t i = 0; i < roles->user_count; i++) {
        rights |= roles_rights(roles, &roles->users[i]);
    }
    if (roles->enabled && (rights & RIGHT_ADMIN) == 0) {
        return FAIL(ERR_INVALID, "this would lock all users out: no user has the role 'admin'");
    }
    roles->version = roles->version > present ? roles->version : present;
    roles->inherited_version = roles->version;
    return 0;
}

static int make(struct roles *roles, const struct roles_change *change, char *why, size_t why_size)
{
    if (change->token.size != 0 && change->token.size != ROLES_TOKEN_BYTES) {
        return FAIL(ERR_INVALID, "a token's salt and hash must have %d bytes", ROLES_TOKEN_BYTES);
    }
    switch (change->kind) {
    case ROLES_ENABLE:
        roles->enabled = true;
        return 0;
    case ROLES_DISABLE:
        roles->enabled = false;
        return 0;
    case ROLES_USER_ADD:
    case ROLES_USER_DELETE:
    case ROLES_USER_TOKEN:
    case ROLES_USER_TOKEN_TTL:
    case ROLES_USER_GRANT:
    case ROLES_USER_REVOKE:
        return change_user(roles, change, why, why_size);
    case ROLES_USER_ROTATE:
        if (change->rotation == ROLES_ROTATION_NONE) {
            break;
        }
        return change_user(roles, change, why, why_size);
    case ROLES_USER_CREATE:
        return create_user(roles, change, why, why_size);
    case ROLES_ROLE_ADD:
    case ROLES_ROLE_DELETE:
    case ROLES_ROLE_GRANT:
    case ROLES_ROLE_REVOKE:
        return change_role(roles, change, why, why_size);
    case ROLES_QUOTA_SET:
    case ROLES_QUOTA_REMOVE:
        return change_quota(roles, change, why, why_size);
    case ROLES_CERTIFICATE_REVOKE:
    case ROLES_CERTIFICATE_UNREVOKE:
        return change_revocation(roles, change, why, why_size);
    case ROLES_SET_HOSTS:
        return 0; /* any change may carry hosts */
    case ROLES_RESTORE:
        return restore(roles, change, why, why_size);
    }
    return FAIL(ERR_UNSUPPORTED,
                "this server version does not support the requested change to users and roles");
}

static bool is_admin(const struct roles *roles, const char *name)
{
    return (roles_rights(roles, roles_find_user(roles, name)) & RIGHT_ADMIN) != 0;
}

void roles_copy(struct roles *out, const struct roles *roles)
{
    struct buf bytes = {0};
    roles_init(out);
    roles_encode(roles, &bytes);
    int error = roles_decode(buf_view(&bytes), out);
    ASSERT(error == 0);
    buf_deinit(&bytes);
}

struct counts {
    uint32_t users;
    uint32_t roles;
    uint32_t quotas;
};

static struct counts counts_of(const struct roles *roles)
{
    return (struct counts){roles->user_count, roles->role_count, roles->quotas.count};
}

static int check_counts(struct counts counts, bool is_v0_4, char *why, size_t why_size)
{
    const struct {
        const char *name;
        uint32_t count, max, max_v0_4;
    } limits[] = {{"users", counts.users, ROLES_USERS_MAX, ROLES_USERS_MAX_V0_4},
                  {"roles", counts.roles, ROLES_ROLES_MAX, ROLES_ROLES_MAX_V0_4},
                  {"quotas", counts.quotas, QUOTAS_MAX, QUOTAS_MAX}};
    for (size_t i = 0; i < sizeof(limits) / sizeof(limits[0]); i++) {
        if (limits[i].count > limits[i].max) {
            return FAIL(ERR_TABLE_FULL, "the limit of %u %s is reached", limits[i].max,
                        limits[i].name);
        }
        if (is_v0_4 && limits[i].count > limits[i].max_v0_4) {
            return FAIL(ERR_TABLE_FULL,
                        "the limit of %u %s is reached; to raise it to %u, upgrade all servers, "
                        "then run 'shardctl upgrade finish'",
                        limits[i].max_v0_4, limits[i].name, limits[i].max);
        }
    }
    return 0;
}

bool roles_fit_v0_4(const struct roles *roles)
{
    return check_counts(counts_of(roles), true, NULL, 0) == 0;
}

static int refuse_size(char *why, size_t why_size)
{
    return FAIL(ERR_TABLE_FULL, "users and roles would exceed the size limit of %d MiB",
                ROLES_BYTES_MAX >> 20);
}

/* Works on a copy, so that a refusal changes nothing. */
static int change_copy(struct roles *roles, const struct roles_change *change, bool is_v0_4,
                       char *why, size_t why_size)
{
    const char *by = change->by[0] != '\0' ? change->by : "(unknown)";
    bool by_user = change->kind != ROLES_SET_HOSTS;
    if (by_user && roles->enabled && !is_admin(roles, change->by)) {
        return FAIL(ERR_DENIED, "user '%s' has no admin permission", by);
    }
    struct buf bytes = {0};
    struct roles next;
    roles_copy(&next, roles);
    int error = make(&next, change, why, why_size);
    if (error == 0) {
        error = check_counts(counts_of(&next), is_v0_4, why, why_size);
        /* For 0.4.0, such a saved state is malformed. */
        error = error != 0 && change->kind == ROLES_RESTORE ? ERR_INVALID : error;
    }
    if (error == 0 && change->kind == ROLES_RESTORE &&
        (next.foundation == roles->foundation || next.foundation == 0) &&
        roles_version_of(change->state) < roles->version) {
        error = keep_exclusions(&next, roles, why, why_size);
    }
    if (change->foundation != 0 && change->foundation != next.foundation) {
        next.foundation = change->foundation;
        next.inherited_version = next.version;
    }
    next.version = next.version + 1 > change->at_ms ? next.version + 1 : change->at_ms;
    if (error == 0 && change->hosts.size > 0) {
        next.secret = next.secret != 0 ? next.secret : change->secret;
        error = set_hosts(&next, change->hosts, why, why_size);
    }
    roles_encode(&next, &bytes);
    if (error == 0 && bytes.size > ROLES_BYTES_MAX) {
        error = refuse_size(why, why_size);
    }
    buf_deinit(&bytes);
    if (error == 0 && by_user && next.enabled && change->kind != ROLES_RESTORE &&
        !is_admin(&next, change->by)) {
        error = change->kind == ROLES_ENABLE
                    ? FAIL(ERR_DENIED,
                           "this would lock you out: your user '%s' lacks the role 'admin'; run "
                           "'shardctl user add NAME --role=admin' with your certificate's name",
                           by)
                    : FAIL(ERR_INVALID,
                           "this would remove your own admin permission (user '%s'); ask another "
                           "administrator to do it",
                           by);
    }
    if (error != 0) {
        roles_deinit(&next);
        return error;
    }
    roles_deinit(roles);
    *roles = next;
    roles->entry_bytes = roles_count_entry_bytes(roles);
    return 0;
}

int roles_change_v0_4(struct roles *roles, const struct roles_change *change, char *why,
                      size_t why_size)
{
    return change_copy(roles, change, true, why, why_size);
}

/* A local change runs on the few entries that it depends on. */
int roles_change(struct roles *roles, const struct roles_change *change, char *why, size_t why_size)
{
    if (!roles_change_is_local(roles, change)) {
        return change_copy(roles, change, false, why, why_size);
    }
    const struct roles_names names = roles_names_of(change);
    struct roles part;
    roles_init_part(&part, roles, names);
    roles_copy_user(&part, roles, change->by);
    const struct counts others = {roles->user_count - part.user_count,
                                  roles->role_count - part.role_count,
                                  roles->quotas.count - part.quotas.count};
    size_t other_bytes = roles->entry_bytes - part.entry_bytes;
    int error = change_copy(&part, change, false, why, why_size);
    const struct counts all = {others.users + part.user_count, others.roles + part.role_count,
                               others.quotas + part.quotas.count};
    error = error != 0 ? error : check_counts(all, false, why, why_size);
    bool adds_entry = all.users > roles->user_count || all.roles > roles->role_count ||
                      all.quotas > roles->quotas.count;
    bool is_near_limit = roles_bound_bytes(roles, other_bytes + part.entry_bytes) > ROLES_BYTES_MAX;
    if (error == 0 && is_near_limit && adds_entry) {
        error = refuse_size(why, why_size);
    } else if (error == 0 && is_near_limit) {
        error = change_copy(roles, change, false, why, why_size); /* finds the exact size */
    } else if (error == 0) {
        roles_copy_entries(roles, &part, names);
        roles->version = part.version;
    }
    roles_deinit(&part);
    return error;
}

bool roles_follow(const struct roles *next, const struct roles *known)
{
    bool proven = !known->enabled || known->secret == 0 || next->secret == known->secret;
    return next->version > known->version &&
           (next->foundation == known->foundation ||
            (next->inherited_version >= known->version && proven));
}

/* ---- encoding ---- */

static enum roles_format format_needed(const struct roles *roles)
{
    bool credentials = roles->revoked.count > 0 || roles->hosts.count > 0;
    for (uint32_t i = 0; i < roles->user_count; i++) {
        if (roles->users[i].rotation.ends_ms != 0) {
            return ROLES_FORMAT_ROTATIONS;
        }
        credentials = credentials || roles->users[i].token_expires_ms != 0;
    }
    if (credentials) {
        return ROLES_FORMAT_CREDENTIALS;
    }
    if (roles->foundation != 0) {
        return ROLES_FORMAT_FOUNDATION;
    }
    return roles->quotas.count > 0 ? ROLES_FORMAT_QUOTAS : ROLES_FORMAT_FIRST;
}

void roles_encode(const struct roles *roles, struct buf *out)
{
    uint8_t format = (uint8_t)format_needed(roles);
    put_u8(out, format);
    put_varint(out, roles->version);
    put_u8(out, roles->enabled);
    put_varint(out, roles->user_count);
    for (uint32_t i = 0; i < roles->user_count; i++) {
        const struct roles_user *user = &roles->users[i];
        put_sized(out, bytes_of_string(user->name));
        put_sized(out, bytes_of(user->token, user->has_token ? sizeof(user->token) : 0));
        put_varint(out, user->role_count);
        for (uint32_t k = 0; k < user->role_count; k++) {
            put_sized(out, bytes_of_string(user->roles[k]));
        }
    }
    put_varint(out, roles->role_count);
    for (uint32_t i = 0; i < roles->role_count; i++) {
        const struct roles_role *role = &roles->roles[i];
        put_sized(out, bytes_of_string(role->name));
        put_varint(out, role->permission_count);
        for (uint32_t k = 0; k < role->permission_count; k++) {
            put_varint(out, role->permissions[k].rights);
            put_sized(out, bytes_of(role->permissions[k].prefix, role->permissions[k].prefix_size));
        }
    }
    if (format >= ROLES_FORMAT_QUOTAS) {
        quotas_encode(&roles->quotas, out);
    }
    if (format >= ROLES_FORMAT_FOUNDATION) {
        put_u64(out, roles->foundation);
        put_varint(out, roles->inherited_version);
    }
    if (format >= ROLES_FORMAT_CREDENTIALS) {
        for (uint32_t i = 0; i < roles->user_count; i++) {
            put_varint(out, roles->users[i].token_expires_ms);
            put_varint(out, roles->users[i].node_version);
        }
        revocations_encode(&roles->revoked, out);
        hosts_encode(&roles->hosts, out);
        put_u64(out, roles->secret);
    }
    for (uint32_t i = 0; format >= ROLES_FORMAT_ROTATIONS && i < roles->user_count; i++) {
        token_rotation_encode(&roles->users[i].rotation, out);
    }
}

static bool get_name(struct reader *reader, char out[ROLES_NAME_BYTES_MAX])
{
    struct bytes name = get_sized(reader, ROLES_NAME_BYTES_MAX - 1);
    if (name.size > 0) {
        memcpy(out, name.data, name.size);
    }
    out[name.size] = '\0';
    return !reader->failed && strlen(out) == name.size && is_name(out);
}

static bool get_user(struct reader *reader, struct roles *roles)
{
    char name[ROLES_NAME_BYTES_MAX];
    if (!get_name(reader, name) ||
        (roles->user_count > 0 && strcmp(roles->users[roles->user_count - 1].name, name) >= 0)) {
        return false;
    }
    struct roles_user *user = add_user(roles, name);
    struct bytes token = get_sized(reader, ROLES_TOKEN_BYTES);
    uint64_t count = get_varint(reader);
    if ((token.size != 0 && token.size != ROLES_TOKEN_BYTES) || count > ROLES_OF_USER_MAX) {
        return false;
    }
    user_set_token(user, token);
    for (uint64_t i = 0; i < count; i++) {
        if (!get_name(reader, name)) {
            return false;
        }
        user_take_role(user, name);
    }
    return true;
}

static bool get_role(struct reader *reader, struct roles *roles)
{
    char name[ROLES_NAME_BYTES_MAX];
    if (!get_name(reader, name) ||
        (roles->role_count > 0 && strcmp(roles->roles[roles->role_count - 1].name, name) >= 0)) {
        return false;
    }
    struct roles_role *role = add_role(roles, name);
    uint64_t count = get_varint(reader);
    for (uint64_t i = 0; i < count && count <= ROLES_PERMISSIONS_MAX && !reader->failed; i++) {
        uint64_t rights = get_varint(reader);
        struct bytes prefix = get_sized(reader, ROLES_PREFIX_BYTES_MAX);
        if (rights == 0 || rights > RIGHTS_ALL) {
            return false;
        }
        add_permission(role, (uint32_t)rights, prefix);
    }
    return !reader->failed && count <= ROLES_PERMISSIONS_MAX;
}

int roles_decode(struct bytes bytes, struct roles *roles)
{
    struct reader reader = reader_of(bytes);
    struct roles read;
    roles_init(&read);
    uint8_t format = get_u8(&reader);
    bool right = format >= ROLES_FORMAT_FIRST && format <= ROLES_FORMAT_NEWEST;
    read.version = get_varint(&reader);
    uint8_t enabled = get_u8(&reader);
    read.enabled = enabled == 1;
    uint64_t users = get_varint(&reader);
    right = right && enabled <= 1 && users <= ROLES_USERS_MAX;
    for (uint64_t i = 0; right && i < users; i++) {
        right = get_user(&reader, &read);
    }
    uint64_t count = get_varint(&reader);
    right = right && count <= ROLES_ROLES_MAX;
    for (uint64_t i = 0; right && i < count; i++) {
        right = get_role(&reader, &read);
    }
    if (right && format == ROLES_FORMAT_QUOTAS) {
        right = quotas_decode(&reader, &read.quotas) && read.quotas.count > 0;
    } else if (right && format >= ROLES_FORMAT_FOUNDATION) {
        right = quotas_decode(&reader, &read.quotas);
        read.foundation = get_u64(&reader);
        read.inherited_version = get_varint(&reader);
    }
    if (right && format >= ROLES_FORMAT_CREDENTIALS) {
        for (uint32_t i = 0; i < read.user_count; i++) {
            read.users[i].token_expires_ms = get_varint(&reader);
            read.users[i].node_version = get_varint(&reader);
        }
        right = revocations_decode(&reader, &read.revoked) && hosts_decode(&reader, &read.hosts);
        read.secret = get_u64(&reader);
    }
    for (uint32_t i = 0; right && format >= ROLES_FORMAT_ROTATIONS && i < read.user_count; i++) {
        right = token_rotation_decode(&reader, &read.users[i].rotation);
    }
    right = right && format == format_needed(&read);
    if (!right || !reader_done(&reader)) {
        roles_deinit(&read);
        return ERR_CORRUPT;
    }
    roles_deinit(roles);
    *roles = read;
    roles->entry_bytes = roles_count_entry_bytes(roles);
    return 0;
}
