/* The user of the backup runner. A node's certificate may not read keys or users, so each runner
 * gets a token. A former runner loses its access with its user. */
#include "shardctrler/placement/placement_internal.h"

#include "base/rng.h"
#include "cluster/control/backup_schedule.h"

#include <inttypes.h>

/* The state machine accepts a change only in the name of an administrator that remains one. */
static struct roles_change change_by_admin(const struct roles *roles)
{
    struct roles_change change = {.role = ROLES_ADMIN};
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

int placement__add_backup_user(struct placement *placement, char token[TOKEN_TEXT_BYTES_MAX])
{
    static const enum roles_change_kind steps[] = {ROLES_USER_ADD, ROLES_USER_TOKEN,
                                                   ROLES_USER_GRANT};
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
