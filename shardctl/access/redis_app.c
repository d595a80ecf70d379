/* See redis_app.h. The role is completed before the user is created, so an interrupted run leaves
 * nothing that can log in, and the next run continues it. */
#include "shardctl/access/redis_app.h"

#include "base/limits/budget.h"
#include "client/count/redis_keys.h"
#include "cluster/policy/user_names.h"
#include "server/auth/token.h"
#include "shardctl/access/roles.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

enum {
    DATABASES = 16,
    NAME_BYTES_MAX = 200,
    GATEWAY_PREFIX_BYTES_MAX = 64,
    PERMISSIONS_MAX = 8,
    CODE_QUOTA_BYTES = 64 * 1024 * 1024,
    READ_WRITE = RIGHT_READ | RIGHT_WRITE,
};

struct application {
    const char *name; /* as given */
    uint64_t db;
    const char *key_prefix;
    const char *channel_prefix;
    const char *gateway_prefix;
    bool no_channels;
    bool share_channels;
    bool read_only;
    bool share_keys;
    bool update;
    bool code_quotas;
    uint64_t ttl_ns;

    char user[ROLES_NAME_BYTES_MAX]; /* the full name (cluster/policy/user_names.h) */
    struct roles_role role;          /* as it should be */
    struct roles_permission permissions[PERMISSIONS_MAX];
    bool has_long_prefix;
    struct bytes key_rows;
    struct bytes channel_rows;
    struct bytes script_rows;
    struct bytes function_rows;
};

static struct bytes prefix_of(const struct roles_permission *permission)
{
    return bytes_of(permission->prefix, permission->prefix_size);
}

/* ---- the role ---- */

__attribute__((format(printf, 3, 4))) static struct bytes
permit(struct application *app, uint32_t rights, const char *format, ...)
{
    char text[ROLES_PREFIX_BYTES_MAX + 1];
    int size = snprintf(text, sizeof(text), "%s", app->gateway_prefix);
    va_list arguments;
    va_start(arguments, format);
    size += vsnprintf(text + size, sizeof(text) - (size_t)size, format, arguments);
    va_end(arguments);
    app->has_long_prefix |= size > ROLES_PREFIX_BYTES_MAX;
    struct roles_permission *added = &app->permissions[app->role.permission_count++];
    *added = (struct roles_permission){.rights = rights, .prefix_size = (uint16_t)strlen(text)};
    memcpy(added->prefix, text, added->prefix_size);
    return prefix_of(added);
}

static bool has_private_channels(const struct application *app)
{
    return !app->no_channels && !app->share_channels && app->channel_prefix[0] == '\0';
}

/* Prefixes contain a hash of the user's name, so each user needs its own role.
 * gateway/redis/pubsub/space.h describes the rows of channels. */
static void plan_role(struct application *app)
{
    uint32_t rights = app->read_only ? RIGHT_READ : READ_WRITE;
    uint64_t owner = account_of_user(bytes_of_string(app->user));
    (void)snprintf(app->role.name, sizeof(app->role.name), "redis-%s", app->name);
    app->role.permission_count = 0;
    app->role.permissions = app->permissions;
    app->key_rows = permit(app, rights, "%" PRIu64 ":%s", app->db, app->key_prefix);
    permit(app, READ_WRITE, "cursor:%" PRIu64 ":user:%016" PRIx64 ":", app->db, owner);
    app->script_rows = permit(app, READ_WRITE, "script:user:%016" PRIx64 ":", owner);
    app->function_rows = permit(app, rights, "{function}:user:%016" PRIx64, owner);
    permit(app, RIGHT_READ, "{function}:shared");
    if (app->no_channels) {
        return;
    }
    app->channel_rows = has_private_channels(app)
                            ? permit(app, rights, "{channels}@%016" PRIx64 ":", owner)
                            : permit(app, rights, "{channels}:%s", app->channel_prefix);
    if (app->share_channels) {
        permit(app, READ_WRITE, "{channels}#");
    } else {
        permit(app, READ_WRITE, "{channels}@%016" PRIx64 "#", owner);
    }
}

/* A role that does not exist has no name and no permissions. */
static const struct roles_role *role_named(const struct roles *roles, const char *name)
{
    static const struct roles_role missing;
    for (uint32_t i = 0; i < roles->role_count; i++) {
        if (strcmp(roles->roles[i].name, name) == 0) {
            return &roles->roles[i];
        }
    }
    return &missing;
}

static uint32_t missing_rights(const struct roles_role *role, const struct roles_permission *wanted)
{
    for (uint32_t i = 0; i < role->permission_count; i++) {
        if (bytes_equal(prefix_of(&role->permissions[i]), prefix_of(wanted))) {
            return wanted->rights & ~role->permissions[i].rights;
        }
    }
    return wanted->rights;
}

static bool includes(const struct roles_role *role, const struct roles_role *other)
{
    uint32_t missing = 0;
    for (uint32_t i = 0; i < other->permission_count; i++) {
        missing |= missing_rights(role, &other->permissions[i]);
    }
    return missing == 0;
}

/* Grants or revokes the rights that `role` has and `other` lacks. */
static int change_difference(struct ctl *ctl, enum roles_change_kind kind,
                             const struct roles_role *role, const struct roles_role *other)
{
    int code = CTL_DONE;
    for (uint32_t i = 0; i < role->permission_count && code == CTL_DONE; i++) {
        struct roles_change change = {.kind = kind,
                                      .rights = missing_rights(other, &role->permissions[i]),
                                      .prefix = prefix_of(&role->permissions[i])};
        memcpy(change.role, role->name, sizeof(change.role));
        code = change.rights != 0 ? ctl_change_roles(ctl, &change) : CTL_DONE;
    }
    return code;
}

/* It grants first, so a running application keeps what both versions of the role permit. */
static int save_role(struct ctl *ctl, const struct roles *roles, const struct roles_role *wanted)
{
    const struct roles_role *actual = role_named(roles, wanted->name);
    struct roles_change add = {.kind = ROLES_ROLE_ADD};
    memcpy(add.role, wanted->name, sizeof(add.role));
    int code = actual->name[0] == '\0' ? ctl_change_roles(ctl, &add) : CTL_DONE;
    code = code == CTL_DONE ? change_difference(ctl, ROLES_ROLE_GRANT, wanted, actual) : code;
    return code == CTL_DONE ? change_difference(ctl, ROLES_ROLE_REVOKE, actual, wanted) : code;
}

/* A quota on the database does not cover scripts and functions. Existing limits stay as they are. */
static int save_code_quotas(struct ctl *ctl, const struct roles *roles,
                            const struct application *app)
{
    const struct bytes prefixes[] = {app->script_rows, app->function_rows};
    size_t count = app->read_only ? 1 : 2;
    size_t total = roles->quotas.count;
    for (size_t i = 0; i < count; i++) {
        total += quotas_find(&roles->quotas, "", prefixes[i]) == NULL;
    }
    if (total > QUOTAS_MAX) {
        return ctl_fail(
            ctl, CTL_NOT_DONE,
            "the cluster would have more than %d quotas; remove some, or add --no-code-quotas",
            QUOTAS_MAX);
    }
    int code = CTL_DONE;
    for (size_t i = 0; i < count && code == CTL_DONE; i++) {
        const struct quota *quota = quotas_find(&roles->quotas, "", prefixes[i]);
        struct roles_change change = {
            .kind = ROLES_QUOTA_SET, .prefix = prefixes[i], .bytes = CODE_QUOTA_BYTES};
        code = quota == NULL || quota->bytes == 0 ? ctl_change_roles(ctl, &change) : CTL_DONE;
    }
    return code;
}

/* ---- other users ---- */

static bool holds_role(const struct roles_user *user, const char *name)
{
    bool found = false;
    for (uint32_t i = 0; i < user->role_count; i++) {
        found |= strcmp(user->roles[i], name) == 0;
    }
    return found;
}

/* Ignores the role admin, and permissions whose prefix is shorter than `size_min`. */
static bool may_access(const struct roles *roles, const struct roles_user *user, struct bytes rows,
                       size_t size_min)
{
    for (uint32_t i = 0; i < user->role_count; i++) {
        const struct roles_role *role = role_named(roles, user->roles[i]);
        for (uint32_t k = 0; k < role->permission_count; k++) {
            struct bytes prefix = prefix_of(&role->permissions[k]);
            if (prefix.size >= size_min &&
                (bytes_has_prefix(rows, prefix) || bytes_has_prefix(prefix, rows))) {
                return true;
            }
        }
    }
    return false;
}

static int check_conflicts(const struct ctl *ctl, const struct roles *roles,
                           const struct application *app)
{
    const struct roles_user *own = roles_find_user(roles, app->user);
    const struct roles_role *role = role_named(roles, app->role.name);
    bool exists = own != NULL && holds_role(own, app->role.name);
    if (exists && includes(role, &app->role) && includes(&app->role, role)) {
        return CTL_DONE;
    }
    if (own != NULL && own->role_count > 0 && !app->update) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "user '%s' exists with other permissions; choose another name, or add "
                        "--update",
                        app->user);
    }
    for (uint32_t i = 0; i < roles->user_count; i++) {
        const struct roles_user *user = &roles->users[i];
        if (user != own && holds_role(user, app->role.name)) {
            return ctl_fail(ctl, CTL_NOT_DONE,
                            "user '%s' has the role '%s'; revoke it, or choose another name",
                            user->name, app->role.name);
        }
        /* A user with all of the gateway's rows is an operator's, such as for imports. */
        if (user != own && !app->share_keys &&
            may_access(roles, user, app->key_rows, strlen(app->gateway_prefix) + 1)) {
            return ctl_fail(ctl, CTL_NOT_DONE,
                            "user '%s' already has access to these keys; choose another --db or "
                            "--key-prefix, or add --share-keys",
                            user->name);
        }
    }
    return CTL_DONE;
}

static json_t *list_sharers(const struct roles *roles, const char *own, struct bytes rows)
{
    json_t *names = json_array();
    for (uint32_t i = 0; i < roles->user_count && rows.size > 0; i++) {
        const struct roles_user *user = &roles->users[i];
        if (strcmp(user->name, own) != 0 && may_access(roles, user, rows, 0)) {
            (void)json_array_append_new(names, json_string(user->name));
        }
    }
    return names;
}

/* ---- what earlier applications have left ---- */

static uint32_t timeout_ms(struct ctl *ctl)
{
    return (uint32_t)((ctl_deadline_ns(ctl) - clock_now_ns(ctl->clock)) / NS_PER_MS) + 1;
}

/* SKV_OK: there is a row with this prefix. SKV_NOT_FOUND: there is none. */
static int find_row(struct ctl *ctl, struct skv_client *client, struct bytes prefix)
{
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = prefix.data,
                                             .prefix_size = prefix.size,
                                             .limit = 1,
                                             .keys_only = 1};
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    int code = skv_scan_open(client, &options, &scan, why, sizeof(why));
    code = code == SKV_OK ? skv_scan_next(scan, timeout_ms(ctl))->code : code;
    skv_scan_close(scan);
    return code;
}

/* The same for the application's Redis keys. An empty database may still have hidden rows. */
static int find_key(struct ctl *ctl, struct skv_client *client, const struct application *app)
{
    int code = find_row(ctl, client, app->key_rows);
    if (code != SKV_OK) {
        return code;
    }
    const struct key_count_query query = {.prefix = bytes_of_string(app->gateway_prefix),
                                          .databases = 1U << app->db,
                                          .unix_ms = clock_wall_ns(ctl->clock) / NS_PER_MS};
    struct key_counts counts = {0};
    code = client_count_redis_keys(client, &query, timeout_ms(ctl), &counts);
    bool is_empty = (counts.known & query.databases) != 0 && counts.databases[app->db].keys == 0;
    return code == SKV_OK && is_empty ? SKV_NOT_FOUND : code;
}

static int fail_to_read(const struct ctl *ctl, struct skv_client *client, int code)
{
    char reason[SKV_ERROR_TEXT_BYTES];
    return ctl_fail(ctl, code == SKV_DENIED ? CTL_NOT_DONE : CTL_UNREACHABLE,
                    "cannot check for the data of earlier applications: %s",
                    ctl_reason(client, code, reason));
}

/* Releases before 0.5.0 did not retire names, so private code shows that a name was used too. */
static int choose_user(struct ctl *ctl, struct skv_client *client, const struct roles *roles,
                       struct application *app)
{
    int found = SKV_NOT_FOUND;
    if (user_names_find(roles, app->name) == NULL) {
        found = find_row(ctl, client, app->function_rows);
        found = found == SKV_NOT_FOUND ? find_row(ctl, client, app->script_rows) : found;
    }
    if (found != SKV_OK && found != SKV_NOT_FOUND) {
        return fail_to_read(ctl, client, found);
    }
    int code = ctl_choose_user_name(ctl, roles, app->name, "", found == SKV_OK, app->user);
    plan_role(app);
    return code;
}

static int check_keys_unused(struct ctl *ctl, struct skv_client *client, const struct roles *roles,
                             const struct application *app)
{
    if (app->share_keys ||
        roles_may_key(roles, roles_find_user(roles, app->user), RIGHT_READ, app->key_rows)) {
        return CTL_DONE;
    }
    int found = find_key(ctl, client, app);
    if (found == SKV_OK) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "database %" PRIu64 " already has keys that this application could read; "
                        "choose another --db or --key-prefix, delete them, or add --share-keys",
                        app->db);
    }
    return found == SKV_NOT_FOUND ? CTL_DONE : fail_to_read(ctl, client, found);
}

/* ---- the command ---- */

static void print_access(const char *label, const char *prefix, const json_t *sharers)
{
    if (prefix[0] == '\0') {
        fprintf(stderr, "%-10s all", label);
    } else {
        fprintf(stderr, "%-10s those that start with '%s'", label, prefix);
    }
    for (size_t i = 0; i < json_array_size(sharers); i++) {
        fprintf(stderr, "%s%s", i == 0 ? "; shared with " : ", ",
                json_string_value(json_array_get(sharers, i)));
    }
    fprintf(stderr, "\n");
}

/* Standard output gets only the token, which may be NULL. */
static void report(const struct ctl *ctl, const struct roles *roles, const struct application *app,
                   const char *token)
{
    json_t *keys = list_sharers(roles, app->user, app->key_rows);
    json_t *channels = list_sharers(roles, app->user, app->channel_rows);
    if (ctl->json) {
        ctl_print_json(
            json_pack("{s:s, s:s, s:s, s:s?, s:i, s:b, s:o?, s:o?, s:o, s:o, s:b}", "outcome",
                      "done", "user", app->user, "role", app->role.name, "token", token, "db",
                      (int)app->db, "read_only", app->read_only, "key_prefix",
                      ctl_json_text(bytes_of_string(app->key_prefix)), "channel_prefix",
                      app->no_channels ? NULL : ctl_json_text(bytes_of_string(app->channel_prefix)),
                      "keys_shared_with", keys, "channels_shared_with", channels,
                      "private_channels", has_private_channels(app)));
        return;
    }
    fprintf(stderr, "database:  %" PRIu64 "%s\n", app->db, app->read_only ? ", read-only" : "");
    print_access("keys:", app->key_prefix, keys);
    if (app->no_channels) {
        fprintf(stderr, "channels:  none\n");
    } else if (has_private_channels(app)) {
        fprintf(stderr, "channels:  private; to exchange messages with other users, give each "
                        "--share-channels\n");
    } else {
        print_access("channels:", app->channel_prefix, channels);
    }
    if (token != NULL) {
        printf("%s\n", token);
    } else {
        fprintf(stderr, "note: the user keeps its token; 'shardctl user token %s' replaces it\n",
                app->user);
    }
    json_decref(keys);
    json_decref(channels);
}

static int save_user(struct ctl *ctl, const struct roles *roles, const struct application *app)
{
    const struct roles_user *user = roles_find_user(roles, app->user);
    char token[TOKEN_TEXT_BYTES_MAX];
    uint8_t stored[ROLES_TOKEN_BYTES];
    token_make(app->user, token, stored);
    struct bytes hash = bytes_of(stored, sizeof(stored));
    int code = CTL_DONE;
    if (user == NULL) {
        code = ctl_add_user(ctl, app->user, app->role.name, hash, app->ttl_ns);
    } else if (!holds_role(user, app->role.name)) {
        struct roles_change grant = {.kind = ROLES_USER_GRANT};
        memcpy(grant.user, user->name, sizeof(grant.user));
        memcpy(grant.role, app->role.name, sizeof(grant.role));
        code = ctl_change_roles(ctl, &grant);
    }
    if (code == CTL_DONE && user != NULL && !user->has_token) {
        code = ctl_set_token(ctl, app->user, hash, app->ttl_ns);
    }
    if (code == CTL_DONE && user == NULL) {
        ctl_explain_user_name(app->name, app->user);
    }
    if (code == CTL_DONE) {
        report(ctl, roles, app, user == NULL || !user->has_token ? token : NULL);
        (void)fflush(stdout);
    }
    for (uint32_t i = 0; user != NULL && i < user->role_count; i++) {
        if (strcmp(user->roles[i], app->role.name) != 0) {
            fprintf(stderr, "warning: the user also has the permissions of the role '%s'\n",
                    user->roles[i]);
        }
    }
    explicit_bzero(token, sizeof(token));
    return code;
}

static int check_arguments(const struct ctl *ctl, const struct application *app)
{
    bool is_name = app->name[0] != '\0' && strlen(app->name) <= NAME_BYTES_MAX;
    for (const char *at = app->name; *at != '\0'; at++) {
        is_name &= isalnum((unsigned char)*at) || strchr("-_.@", *at) != NULL;
    }
    size_t prefix_size = strlen(app->gateway_prefix);
    if (!is_name) {
        return ctl_usage(ctl, "invalid name '%.40s': use up to %d letters, digits and -_.@",
                         app->name, NAME_BYTES_MAX);
    }
    if (prefix_size == 0 || prefix_size > GATEWAY_PREFIX_BYTES_MAX ||
        strpbrk(app->gateway_prefix, "{}") != NULL) {
        return ctl_usage(ctl, "--gateway-prefix must have 1 to %d bytes, and no braces",
                         GATEWAY_PREFIX_BYTES_MAX);
    }
    if (app->no_channels && app->share_channels) {
        return ctl_usage(ctl, "use only one of --no-channels and --share-channels");
    }
    if (app->no_channels && app->channel_prefix[0] != '\0') {
        return ctl_usage(ctl, "use only one of --no-channels and --channel-prefix");
    }
    return CTL_DONE;
}

static int add_application(struct ctl *ctl, struct application *app)
{
    int code = check_arguments(ctl, app);
    if (code != CTL_DONE) {
        return code;
    }
    (void)snprintf(app->user, sizeof(app->user), "%s", app->name);
    plan_role(app);
    if (app->has_long_prefix) {
        return ctl_usage(ctl, "the prefix is too long: a permission has at most %d bytes",
                         ROLES_PREFIX_BYTES_MAX);
    }
    struct roles roles;
    roles_init(&roles);
    code = ctl_connect(ctl);
    code = code == CTL_DONE ? ctl_fetch_roles(ctl, &roles, NULL, NULL) : code;
    struct skv_client *client = NULL;
    code = code == CTL_DONE ? ctl_open(ctl, 0, &client) : code;
    code = code == CTL_DONE ? choose_user(ctl, client, &roles, app) : code;
    code = code == CTL_DONE ? check_conflicts(ctl, &roles, app) : code;
    code = code == CTL_DONE ? check_keys_unused(ctl, client, &roles, app) : code;
    skv_close(client);
    code = code == CTL_DONE && app->code_quotas ? save_code_quotas(ctl, &roles, app) : code;
    code = code == CTL_DONE ? save_role(ctl, &roles, &app->role) : code;
    code = code == CTL_DONE ? save_user(ctl, &roles, app) : code;
    if (code == CTL_DONE && roles.enabled) {
        ctl_await_roles(ctl);
    } else if (code == CTL_DONE) {
        fprintf(stderr, "warning: authorization is off, so gateways refuse the token; see "
                        "'shardctl auth --help'\n");
    }
    roles_deinit(&roles);
    return code;
}

int ctl_redis(struct ctl *ctl, int argc, char **argv)
{
    struct application app = {
        .key_prefix = "", .channel_prefix = "", .gateway_prefix = "redis:", .code_quotas = true};
    const struct flag rows[] = {
        {"db", FLAG_UINT, &app.db, 0, DATABASES - 1, true, NULL, "N",
         "The database, from 0 to 15."},
        {"key-prefix", FLAG_STRING, &app.key_prefix, 0, 0, false, NULL, "PREFIX",
         "Allow only the keys that start with this text."},
        {"channel-prefix", FLAG_STRING, &app.channel_prefix, 0, 0, false, NULL, "PREFIX",
         "Use the shared channels that start with this text."},
        {"share-channels", FLAG_BOOL, &app.share_channels, 0, 0, false, NULL, NULL,
         "Use the shared channels and subscriber counts."},
        {"no-channels", FLAG_BOOL, &app.no_channels, 0, 0, false, NULL, NULL, "Allow no channels."},
        {"read-only", FLAG_BOOL, &app.read_only, 0, 0, false, NULL, NULL,
         "Allow only reading and subscribing."},
        {"share-keys", FLAG_BOOL, &app.share_keys, 0, 0, false, NULL, NULL,
         "Continue even if such keys exist, or another application has access to them."},
        {"update", FLAG_BOOL, &app.update, 0, 0, false, NULL, NULL,
         "If the user exists, replace the permissions of its role redis-NAME."},
        {"code-quotas", FLAG_BOOL, &app.code_quotas, 0, 0, false, NULL, NULL,
         "Set quotas of 64MiB each on its stored scripts and its functions."},
        {"ttl", FLAG_DURATION, &app.ttl_ns, NS_PER_S, 36500 * 86400ULL * NS_PER_S, false, NULL,
         "TIME", "The lifetime of a new token, such as 90d. By default it never expires."},
        {"gateway-prefix", FLAG_STRING, &app.gateway_prefix, 0, 0, false, NULL, "PREFIX",
         "The --key-prefix of shardkv-redis."},
    };
    const struct ctl_spec spec = {
        .name = "redis",
        .subcommands = CTL_NAMES("add"),
        .summary = "give an application a Redis database",
        .usage = "add NAME",
        .examples = "shardctl redis add shop --db=1\n"
                    "shardctl redis add chat --db=2 --channel-prefix=chat:\n"
                    "shardctl redis add report --db=1 --read-only --share-keys",
        .details = "Creates the user NAME and the role redis-NAME, and prints the token, which is "
                   "the Redis password.\n"
                   "It is safe to repeat: an existing user keeps its token.\n\n"
                   "By default its channels are private: they can have any name, and reach only "
                   "this user.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 2,
        .positional_max = 2,
    };
    char **words = (char **)mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        app.name = words[1];
        code = strcmp(words[0], "add") == 0
                   ? add_application(ctl, &app)
                   : ctl_usage(ctl, "unknown action '%s': use add", words[0]);
    }
    free((void *)words);
    return code;
}
