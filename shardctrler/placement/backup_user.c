/* The user of the backup runner. A node's certificate may not read keys or users, so each runner
 * gets a token. A former runner loses its access with its user. */
#include "shardctrler/placement/placement_internal.h"

#include "base/rng.h"
#include "cluster/policy/backup_user.h"

#include <inttypes.h>

/* The state machine accepts a change only in the name of an administrator that remains one. */
static struct roles_change change_by_admin(const struct roles *roles)
{
    struct roles_change change = {0};
    for (uint32_t i = 0; i < roles->user_count; i++) {
        const struct roles_user *user = &roles->users[i];
        if ((roles_rights(roles, user) & RIGHT_ADMIN) != 0 && !backup_is_runner_user(user->name)) {
            memcpy(change.by, user->name, sizeof(change.by));
        }
    }
    return change;
}

int placement__delete_backup_users(struct placement *placement)
{
    struct roles roles;
    int error = 0;
    placement__read_roles(placement, &roles);
    struct roles_change change = change_by_admin(&roles);
    change.kind = ROLES_USER_DELETE;
    for (uint32_t i = 0; i < roles.user_count && error == 0; i++) {
        if (backup_is_runner_user(roles.users[i].name)) {
            memcpy(change.user, roles.users[i].name, sizeof(change.user));
            error = placement__change_roles(placement, &change);
        }
    }
    roles_deinit(&roles);
    return error;
}

/* The CA's key is worth an administrator's certificate, so the token alone does not yield it. The
 * runner's machine could read it from any encrypted backup. */
bool placement__is_backup_export(const struct placement *placement, struct request *request)
{
    char user[ROLES_NAME_BYTES_MAX];
    auth_user_of(placement->options.auth, rpc_call_caller(request->call), user);
    json_t *section = placement__section(placement, TOPOLOGY_SECTION_BACKUPS);
    const json_t *secrets = json_object_get(json_object_get(section, "schedule"), "secret_key");
    const struct topology_node *node = topology_find_node(
        &placement->topology, json_uint(json_object_get(section, "runner"), "node"));
    bool is_encrypted = json_text(secrets, "encryption")[0] != '\0';
    json_decref(section);
    return backup_is_runner_user(user) && is_encrypted && node != NULL &&
           placement__caller_is(request, node->address) &&
           strcmp(json_text(request->body, "action"), "export") == 0;
}

int placement__add_backup_user(struct placement *placement, char token[TOKEN_TEXT_BYTES_MAX])
{
    static const enum roles_change_kind steps[] = {ROLES_USER_ADD, ROLES_USER_TOKEN};
    struct roles roles;
    uint8_t hash[ROLES_TOKEN_BYTES];
    int error = 0;
    token[0] = '\0';
    placement__read_roles(placement, &roles);
    if (roles.enabled) {
        struct roles_change change = change_by_admin(&roles);
        (void)snprintf(change.user, sizeof(change.user), BACKUP_USER_PREFIX "%016" PRIx64,
                       rng_seed_from_system());
        token_make(change.user, token, hash);
        change.token = bytes_of(hash, sizeof(hash));
        for (size_t i = 0; i < sizeof(steps) / sizeof(steps[0]) && error == 0; i++) {
            change.kind = steps[i];
            error = placement__change_roles(placement, &change);
        }
    }
    roles_deinit(&roles);
    return error;
}
