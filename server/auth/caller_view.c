/* See caller_view.h. */
#include "server/auth/caller_view.h"

#include "proto/redis/row_keys.h"
#include "server/auth/auth.h"

#include <ctype.h>

enum { DATABASE_DIGITS_MAX = 2 };

/* A user of a Redis database may read its setting and the import guards, so it must route them.
 * Servers do not know the gateways' prefixes, so any number before a colon may be a database. */
static void add_redis_rows(struct map_view *view, struct bytes granted)
{
    for (size_t start = 0; start < granted.size; start++) {
        size_t end = start;
        while (end < granted.size && end < start + DATABASE_DIGITS_MAX &&
               isdigit(granted.data[end])) {
            end++;
        }
        bool has_colon = end < granted.size && granted.data[end] == ':';
        if (end > start && (has_colon || end == granted.size)) {
            map_view_add(view, bytes_of(granted.data, start),
                         bytes_of(REDIS_GUARD_INFIX, sizeof(REDIS_GUARD_INFIX) - 1));
            map_view_add(view, bytes_of(granted.data, end + has_colon),
                         bytes_of(REDIS_SETTING_SUFFIX, sizeof(REDIS_SETTING_SUFFIX) - 1));
        }
    }
}

struct user_view {
    char name[ROLES_NAME_BYTES_MAX];
    struct map_view view;
};

static void add_permissions(void *context, const struct roles *roles)
{
    struct user_view *out = context;
    const struct roles_user *user = roles_find_user(roles, out->name);
    for (uint32_t i = 0; user != NULL && i < user->role_count; i++) {
        const struct roles_role *role = roles_find_role(roles, user->roles[i]);
        for (uint32_t k = 0; role != NULL && k < role->permission_count; k++) {
            const struct roles_permission *permission = &role->permissions[k];
            struct bytes granted = bytes_of(permission->prefix, permission->prefix_size);
            map_view_add(&out->view, granted, BYTES_EMPTY);
            add_redis_rows(&out->view, granted);
        }
    }
}

/* Such a server routes by its own map, and passes no bounds on. */
static bool is_forwarded_by_server(struct auth *auth, const struct rpc_caller *caller)
{
    if (caller == NULL || caller->forwarded.size == 0) {
        return false;
    }
    struct rpc_caller sender = *caller;
    sender.token = "";
    sender.forwarded = BYTES_EMPTY;
    return auth_is_server(auth, &sender);
}

bool auth_sees_all_bounds(struct auth *auth, const struct rpc_caller *caller)
{
    return auth_reads_all(auth, caller) || auth_is_staff(auth, caller) ||
           is_forwarded_by_server(auth, caller);
}

struct map_view auth_caller_view(struct auth *auth, const struct rpc_caller *caller)
{
    struct user_view user = {0};
    if (!auth_sees_all_bounds(auth, caller)) {
        auth_user_of(auth, caller, user.name);
        auth_read_roles(auth, add_permissions, &user);
        map_view_add(&user.view, bytes_of_string(ACCESS_RATE_KEY), BYTES_EMPTY);
        map_view_finish(&user.view);
    }
    return user.view;
}
