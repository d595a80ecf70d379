/* auth, user and role: who may do what. Thread: main. The words are those of etcdctl. */
#include "shardctl/access/roles.h"
#include "base/terminal/terminal.h"
#include "server/auth/token.h"
#include "shardctl/access/roles_lost.h"
#include "shardctl/view.h"

#include "base/rng.h"
#include "cluster/policy/user_names.h"
#include "proto/methods.h"
#include "proto/roles/wire.h"
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define ROLES_STATUS_NS (2 * NS_PER_S)          /* for one server's answer */
#define ROLES_LOOK      (200 * (long)NS_PER_MS) /* between two questions whether all follow */

/* ---- calls ---- */

int ctl_change_roles(struct ctl *ctl, const struct roles_change *change)
{
    struct msg_change_roles_request request = {.header = {.cluster_id = ctl->cluster_id},
                                               .change = *change};
    struct buf bytes = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    controller_client_next_ids(ctl->controller, &request.header.client_id,
                               &request.header.sequence);
    request.header.acked_below = request.header.sequence;
    msg_change_roles_request_encode(&request, &bytes);
    int error = ctl_call(ctl, METHOD_CONTROLLER_CHANGE_ROLES, &bytes, &reply, text, sizeof(text));
    buf_deinit(&bytes);
    buf_deinit(&reply);
    return error != 0 ? ctl_fail_error(ctl, error, false, text) : CTL_DONE;
}

static int fetch_roles(struct ctl *ctl, const struct roles_filter *filter, struct roles *out,
                       struct quota_uses *uses, uint32_t *silent)
{
    struct msg_query_roles_request request = {.header = {.cluster_id = ctl->cluster_id},
                                              .with_quotas = true,
                                              .with_credentials = true,
                                              .with_rotations = true};
    struct msg_query_roles_response response = {0};
    struct buf bytes = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    if (filter != NULL) {
        roles_filter_to_request(filter, &request);
    }
    msg_query_roles_request_encode(&request, &bytes);
    int error = ctl_call(ctl, METHOD_CONTROLLER_QUERY_ROLES, &bytes, &reply, text, sizeof(text));
    if (error == 0) {
        error = msg_query_roles_response_decode(buf_view(&reply), &response);
    }
    if (error == 0) {
        error = roles_decode(response.roles, out);
    }
    if (error == 0 && uses != NULL) {
        error = quota_uses_decode(response.quota_uses, uses);
        *silent = response.silent_groups;
    }
    buf_deinit(&bytes);
    buf_deinit(&reply);
    return error != 0 ? ctl_fail_error(ctl, error, true, text) : CTL_DONE;
}

int ctl_fetch_roles(struct ctl *ctl, struct roles *out, struct quota_uses *uses, uint32_t *silent)
{
    return fetch_roles(ctl, NULL, out, uses, silent);
}

int ctl_fetch_excerpt(struct ctl *ctl, const char *user, const char *role, struct roles *out)
{
    const struct roles_filter filter = roles_filter_of(user, role);
    return fetch_roles(ctl, &filter, out, NULL, NULL);
}

/* `user` and `token` may be NULL. */
static int say_done_for(const struct ctl *ctl, const char *user, const char *token)
{
    if (ctl->json) {
        json_t *json = json_pack("{s:s, s:s*}", "outcome", "done", "user", user);
        if (token != NULL) {
            (void)json_object_set_new(json, "token", json_string(token));
        }
        ctl_print_json(json);
    } else {
        printf("%s\n", token != NULL ? token : "OK");
    }
    return CTL_DONE;
}

int ctl_say_done(const struct ctl *ctl)
{
    return say_done_for(ctl, NULL, NULL);
}

/* ---- auth ---- */

struct followers {
    size_t all;
    size_t behind; /* judge by older rules, or are silent */
    size_t ahead;  /* by newer ones */
    char first[ADDRESS_BYTES_MAX];
};

/* Which servers judge by the rules of `version`. */
static int count_followers(struct ctl *ctl, uint64_t version, struct followers *out)
{
    struct view view;
    int code = view_take(ctl, ROLES_STATUS_NS, VIEW_PLAIN, &view);
    *out = (struct followers){0};
    for (size_t i = 0; code == CTL_DONE && i < view.count; i++) {
        const struct view_replica *replica = &view.replicas[i];
        const struct config_group *group = config_find_group(view.config, replica->group_id);
        bool lags = replica->error != 0 || replica->status->roles_version < version;
        bool has_rows = replica->error == 0 && replica->status->shard_count > 0;
        if (!view_is_member(&view, replica) ||
            (lags && !has_rows && group != NULL && view_may_be_gone(view.config, group))) {
            continue;
        }
        out->all++;
        if (lags) {
            if (out->behind == 0) {
                (void)snprintf(out->first, sizeof(out->first), "%s", replica->address);
            }
            out->behind++;
        } else if (replica->status->roles_version > version) {
            out->ahead++;
        }
    }
    view_deinit(&view);
    return code;
}

static int show_status(struct ctl *ctl, const struct roles *roles)
{
    struct followers followers;
    int code = count_followers(ctl, roles->version, &followers);
    if (code != CTL_DONE) {
        return code;
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:b, s:I, s:i, s:i, s:i, s:i, s:i}", "enabled", roles->enabled,
                                 "version", (json_int_t)roles->version, "users",
                                 (int)roles->user_count, "roles", (int)roles->role_count, "servers",
                                 (int)followers.all, "servers_behind", (int)followers.behind,
                                 "servers_ahead", (int)followers.ahead));
        return CTL_DONE;
    }
    printf("authorization is %s; %u user%s, %u role%s\n", roles->enabled ? "on" : "off",
           roles->user_count, roles->user_count == 1 ? "" : "s", roles->role_count,
           roles->role_count == 1 ? "" : "s");
    if (followers.behind > 0) {
        printf("%zu of %zu server%s did not confirm these rules yet: %s%s\n", followers.behind,
               followers.all, followers.all == 1 ? "" : "s", followers.first,
               followers.behind > 1 ? ", ..." : "");
    } else if (followers.ahead > 0) {
        printf("newer rules are in effect on %zu of %zu server%s; if the controllers have lost "
               "them, run 'shardctl auth restore'\n",
               followers.ahead, followers.all, followers.all == 1 ? "" : "s");
    } else {
        printf("all %zu servers have these rules\n", followers.all);
    }
    return CTL_DONE;
}

/* Waits until every server enforces the controllers' current rules. Prints nothing: the reason for a
 * failure is in ctl_last_failure. */
static bool await_roles(const struct ctl *loud)
{
    struct ctl ctl = *loud;
    struct roles roles;
    struct followers followers;
    uint64_t deadline_ns = ctl_deadline_ns(&ctl);
    ctl.quiet = true;
    roles_init(&roles);
    int code = ctl_fetch_excerpt(&ctl, "", "", &roles);
    while (code == CTL_DONE &&
           (code = count_followers(&ctl, roles.version, &followers)) == CTL_DONE &&
           followers.behind > 0) {
        if (clock_now_ns(ctl.clock) >= deadline_ns) {
            code = ctl_fail(&ctl, CTL_NOT_SETTLED, "no confirmation from %zu of %zu server%s: %s%s",
                            followers.behind, followers.all, followers.all == 1 ? "" : "s",
                            followers.first, followers.behind > 1 ? ", ..." : "");
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = ROLES_LOOK}, NULL);
    }
    roles_deinit(&roles);
    return code == CTL_DONE;
}

#define UNCONFIRMED "the change is saved, but not yet confirmed (%s); see 'shardctl auth status'"

void ctl_await_roles(const struct ctl *ctl)
{
    if (!await_roles(ctl)) {
        fprintf(stderr, "warning: " UNCONFIRMED "\n", ctl_last_failure());
    }
}

static int check_heard(const struct ctl *ctl, const struct view *view)
{
    for (size_t i = 0; i < view->count; i++) {
        if (view->replicas[i].group_id != 0 && view->replicas[i].error == 0) {
            return CTL_DONE;
        }
    }
    return ctl_fail(ctl, CTL_NOT_DONE, "%s",
                    view->config->group_count == 0
                        ? "the controllers know no groups; recover groups, users and roles with "
                          "'shardctl config restore' or 'shardctl config rebuild'"
                        : "no replica of any group answered; see 'shardctl status'");
}

static int run_restore(struct ctl *ctl)
{
    int code = ctl_connect(ctl);
    if (code != CTL_DONE) {
        return code;
    }
    struct view view;
    struct roles lost;
    roles_init(&lost);
    code = view_take(ctl, ROLES_STATUS_NS, VIEW_PLAIN, &view);
    code = code == CTL_DONE ? check_heard(ctl, &view) : code;
    code = code == CTL_DONE ? roles_lost_find(ctl, &view, &lost) : code;
    code = code == CTL_DONE ? roles_lost_restore(ctl, &lost) : code;
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(
            json_pack("{s:s, s:o}", "outcome", "done", "rights", roles_lost_json(&lost)));
    } else if (code == CTL_DONE) {
        roles_lost_show(&lost);
        printf(
            "%s\n",
            lost.version != 0
                ? "OK"
                : "nothing to restore: the controllers have all rules that the replicas reported");
    }
    roles_deinit(&lost);
    view_deinit(&view);
    return code;
}

static int run_auth(struct ctl *ctl, char **words, int count)
{
    struct roles roles;
    struct roles_change change = {.kind = ROLES_ENABLE};
    bool status = strcmp(words[0], "status") == 0;
    (void)count;
    if (strcmp(words[0], "restore") == 0) {
        return run_restore(ctl);
    }
    if (strcmp(words[0], "disable") == 0) {
        change.kind = ROLES_DISABLE;
    } else if (!status && strcmp(words[0], "enable") != 0) {
        return ctl_usage(ctl, "unknown action '%s': use enable, disable, status or restore",
                         words[0]);
    }
    int code = ctl_connect(ctl);
    if (!status) {
        code = code == CTL_DONE ? ctl_change_roles(ctl, &change) : code;
        return code != CTL_DONE   ? code
               : await_roles(ctl) ? ctl_say_done(ctl)
                                  : ctl_fail(ctl, CTL_NOT_SETTLED, UNCONFIRMED, ctl_last_failure());
    }
    roles_init(&roles);
    code = code == CTL_DONE ? ctl_fetch_roles(ctl, &roles, NULL, NULL) : code;
    code = code == CTL_DONE ? show_status(ctl, &roles) : code;
    roles_deinit(&roles);
    return code;
}

/* ---- users ---- */

static json_t *expiry_json(uint64_t expires_ms)
{
    return expires_ms != 0 ? json_integer((json_int_t)expires_ms) : json_null();
}

static json_t *user_json(const struct roles_user *user)
{
    json_t *names = json_array();
    for (uint32_t i = 0; i < user->role_count; i++) {
        (void)json_array_append_new(names, json_string(user->roles[i]));
    }
    return json_pack("{s:s, s:o, s:b, s:o, s:o}", "user", user->name, "roles", names, "token",
                     user->has_token, "token_expires_ms", expiry_json(user->token_expires_ms),
                     "old_token_expires_ms", expiry_json(user->rotation.ends_ms));
}

static void print_expiry(const struct ctl *ctl, const char *subject, uint64_t expires_ms)
{
    time_t seconds = (time_t)(expires_ms / 1000);
    struct tm utc;
    char text[64];
    if (seconds != 0 && gmtime_r(&seconds, &utc) != NULL &&
        strftime(text, sizeof(text), "%Y-%m-%dT%H:%M:%SZ", &utc) > 0) {
        bool expired = expires_ms <= clock_wall_ns(ctl->clock) / NS_PER_MS;
        printf(" (%s%s %s)", subject, expired ? "expired" : "expires", text);
    }
}

static void print_token(const struct ctl *ctl, const struct roles_user *user)
{
    printf("%s", user->has_token ? " (has a token)" : "");
    print_expiry(ctl, "", user->token_expires_ms);
    print_expiry(ctl, "old token ", user->rotation.ends_ms);
    printf("\n");
}

static int list_users(struct ctl *ctl)
{
    struct roles roles;
    roles_init(&roles);
    int code = ctl_fetch_roles(ctl, &roles, NULL, NULL);
    json_t *all = json_array();
    for (uint32_t i = 0; i < roles.user_count; i++) {
        const struct roles_user *user = &roles.users[i];
        (void)json_array_append_new(all, user_json(user));
        if (!ctl->json) {
            printf("%-20s", user->name);
            for (uint32_t k = 0; k < user->role_count; k++) {
                printf(" %s", user->roles[k]);
            }
            print_token(ctl, user);
        }
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(all);
    } else {
        json_decref(all);
    }
    roles_deinit(&roles);
    return code;
}

struct user_flags {
    const char *role;
    bool token;
    uint64_t ttl_ns;      /* 0: the token does not expire */
    uint64_t keep_old_ns; /* 0: no rotation */
};

static const struct {
    const char *word;
    enum roles_change_kind kind;
    int words; /* behind the verb */
} user_verbs[] = {
    {"add", ROLES_USER_ADD, 1},
    {"delete", ROLES_USER_DELETE, 1},
    {"rm", ROLES_USER_DELETE, 1},
    {"grant-role", ROLES_USER_GRANT, 2},
    {"revoke-role", ROLES_USER_REVOKE, 2},
    {"token", ROLES_USER_TOKEN, 1},
    {"finish-rotation", ROLES_USER_ROTATE, 1},
    {"cancel-rotation", ROLES_USER_ROTATE, 1},
};

static int check_role_exists(struct ctl *ctl, const char *name)
{
    if (strcmp(name, ROLES_ADMIN) == 0 || strcmp(name, ROLES_NODE) == 0) {
        return CTL_DONE;
    }
    struct roles roles;
    roles_init(&roles);
    int code = ctl_fetch_excerpt(ctl, "", name, &roles);
    bool exists = false;
    for (uint32_t i = 0; i < roles.role_count; i++) {
        exists = exists || strcmp(roles.roles[i].name, name) == 0;
    }
    roles_deinit(&roles);
    if (code == CTL_DONE && !exists) {
        char why[RPC_ERROR_TEXT_BYTES_MAX];
        (void)snprintf(why, sizeof(why),
                       "there is no role '%.150s'; create it with 'shardctl role add'", name);
        return ctl_fail_error(ctl, ERR_NOT_FOUND, false, why);
    }
    return code;
}

static struct roles_change user_change(enum roles_change_kind kind, const char *user)
{
    struct roles_change change = {.kind = kind};
    (void)snprintf(change.user, sizeof(change.user), "%s", user);
    return change;
}

int ctl_set_token(struct ctl *ctl, const char *user, struct bytes hash, uint64_t ttl_ns)
{
    struct roles_change change =
        user_change(ttl_ns != 0 ? ROLES_USER_TOKEN_TTL : ROLES_USER_TOKEN, user);
    change.token = hash;
    change.ttl_ms = ttl_ns / NS_PER_MS;
    return ctl_change_roles(ctl, &change);
}

static int begin_rotation(struct ctl *ctl, const char *user, struct bytes hash,
                          const struct user_flags *flags)
{
    struct roles_change change = user_change(ROLES_USER_ROTATE, user);
    change.rotation = ROLES_ROTATION_BEGIN;
    change.token = hash;
    change.ttl_ms = flags->ttl_ns / NS_PER_MS;
    change.keep_old_ms = flags->keep_old_ns / NS_PER_MS;
    return ctl_change_roles(ctl, &change);
}

/* Until the upgrade to 0.4.0 is finalized, the controllers ignore the role and the TTL of `add`. This
 * sets them. If that fails, it deletes the user, so that the command can be repeated. */
static int complete_user(struct ctl *ctl, const struct roles_change *add)
{
    const char *user = add->user;
    struct roles roles;
    roles_init(&roles);
    int code = ctl_fetch_excerpt(ctl, user, "", &roles);
    const struct roles_user *added = roles_find_user(&roles, user);
    if (added != NULL && add->ttl_ms != 0 && added->token_expires_ms == 0) {
        code = ctl_set_token(ctl, user, add->token, add->ttl_ms * NS_PER_MS);
    }
    bool lacks_role = added != NULL && add->role[0] != '\0';
    for (uint32_t i = 0; lacks_role && i < added->role_count; i++) {
        lacks_role = strcmp(added->roles[i], add->role) != 0;
    }
    roles_deinit(&roles);
    struct roles_change change = user_change(ROLES_USER_GRANT, user);
    memcpy(change.role, add->role, sizeof(change.role));
    code = code == CTL_DONE && lacks_role ? ctl_change_roles(ctl, &change) : code;
    if (code != CTL_DONE) {
        change = user_change(ROLES_USER_DELETE, user);
        ctl->quiet = true;
        if (ctl_change_roles(ctl, &change) != CTL_DONE) {
            fprintf(stderr,
                    "warning: the user may exist without its role or token; run 'shardctl user "
                    "delete %s' before you try again\n",
                    user);
        }
        ctl->quiet = false;
    }
    return code;
}

int ctl_add_user(struct ctl *ctl, const char *user, const char *role, struct bytes hash,
                 uint64_t ttl_ns)
{
    struct roles_change change = user_change(ROLES_USER_ADD, user);
    change.token = hash;
    change.ttl_ms = ttl_ns / NS_PER_MS;
    (void)snprintf(change.role, sizeof(change.role), "%s", role != NULL ? role : "");
    int code = role != NULL ? check_role_exists(ctl, role) : CTL_DONE;
    code = code == CTL_DONE ? ctl_change_roles(ctl, &change) : code;
    bool has_more = role != NULL || ttl_ns != 0;
    return code == CTL_DONE && has_more ? complete_user(ctl, &change) : code;
}

int ctl_choose_user_name(const struct ctl *ctl, const struct roles *roles, const char *name,
                         const char *role, bool is_used, char out[ROLES_NAME_BYTES_MAX])
{
    const struct roles_user *user = user_names_find(roles, name);
    if (user != NULL || (!is_used && user_names_is_free(roles, name, role))) {
        (void)snprintf(out, ROLES_NAME_BYTES_MAX, "%s", user != NULL ? user->name : name);
        return CTL_DONE;
    }
    return user_names_add_suffix(name, (uint32_t)rng_seed_from_system(), out)
               ? CTL_DONE
               : ctl_fail(ctl, CTL_NOT_DONE,
                          "a deleted user had this name, and it is too long for a suffix; choose "
                          "another name");
}

void ctl_explain_user_name(const char *given, const char *full)
{
    if (strcmp(given, full) != 0) {
        fprintf(stderr,
                "note: a deleted user was named '%s', so this user's full name is '%s'. Commands "
                "accept both, but a certificate from your own CA needs the full name\n",
                given, full);
    }
}

/* A new user and a token need the full name. For other changes, the controllers find it. */
static int find_full_name(struct ctl *ctl, const char *given, const char *role,
                          struct roles_change *change)
{
    struct roles roles;
    roles_init(&roles);
    int code = ctl_fetch_excerpt(ctl, given, "", &roles);
    if (code == CTL_DONE &&
        (change->kind == ROLES_USER_ADD || user_names_find(&roles, given) != NULL)) {
        code = ctl_choose_user_name(ctl, &roles, given, role, false, change->user);
    }
    roles_deinit(&roles);
    return code;
}

static int change_user(struct ctl *ctl, const char *given, struct roles_change *change,
                       const struct user_flags *flags)
{
    char token[TOKEN_TEXT_BYTES_MAX];
    uint8_t stored[ROLES_TOKEN_BYTES];
    struct bytes hash = BYTES_EMPTY;
    bool adds = change->kind == ROLES_USER_ADD;
    int code = adds || change->kind == ROLES_USER_TOKEN
                   ? find_full_name(ctl, given, flags->role != NULL ? flags->role : "", change)
                   : CTL_DONE;
    if (code != CTL_DONE) {
        return code;
    }
    if (change->kind == ROLES_USER_TOKEN || flags->token) {
        token_make(change->user, token, stored);
        hash = bytes_of(stored, sizeof(stored));
    }
    code = adds ? ctl_add_user(ctl, change->user, flags->role, hash, flags->ttl_ns)
           : flags->keep_old_ns != 0 ? begin_rotation(ctl, change->user, hash, flags)
           : hash.size > 0           ? ctl_set_token(ctl, change->user, hash, flags->ttl_ns)
                                     : ctl_change_roles(ctl, change);
    if (code == CTL_DONE && adds) {
        ctl_explain_user_name(given, change->user);
    }
    if (code == CTL_DONE) {
        code = say_done_for(ctl, adds ? change->user : NULL, hash.size > 0 ? token : NULL);
    }
    explicit_bzero(token, sizeof(token));
    return code;
}

static int name_into(const struct ctl *ctl, const char *word, char out[ROLES_NAME_BYTES_MAX])
{
    if (strlen(word) >= ROLES_NAME_BYTES_MAX) {
        return ctl_usage(ctl, "'%.40s...' is too long: a name has at most %d characters", word,
                         ROLES_NAME_BYTES_MAX - 1);
    }
    (void)snprintf(out, ROLES_NAME_BYTES_MAX, "%s", word);
    return CTL_DONE;
}

static int run_user(struct ctl *ctl, char **words, int count, const struct user_flags *flags)
{
    bool list = strcmp(words[0], "list") == 0 || strcmp(words[0], "ls") == 0;
    struct roles_change change = {0};
    int wanted = 0;
    for (size_t i = 0; i < sizeof(user_verbs) / sizeof(user_verbs[0]); i++) {
        if (strcmp(words[0], user_verbs[i].word) == 0) {
            change.kind = user_verbs[i].kind;
            wanted = user_verbs[i].words;
        }
    }
    if (!list && wanted == 0) {
        return ctl_usage(ctl,
                         "unknown action '%s': use add, delete, list, grant-role, revoke-role, "
                         "token, finish-rotation or cancel-rotation",
                         words[0]);
    }
    if (count - 1 != wanted) {
        return ctl_usage(ctl, "usage: shardctl user %s%s", words[0],
                         wanted == 0   ? ""
                         : wanted == 1 ? " USER"
                                       : " USER ROLE");
    }
    if (change.kind != ROLES_USER_ADD && (flags->role != NULL || flags->token)) {
        return ctl_usage(ctl, "--role and --token apply only to 'user add'");
    }
    if (flags->ttl_ns != 0 && change.kind != ROLES_USER_TOKEN && !flags->token) {
        return ctl_usage(ctl, "--ttl applies to 'user token' and 'user add --token'");
    }
    if (flags->keep_old_ns != 0 && change.kind != ROLES_USER_TOKEN) {
        return ctl_usage(ctl, "--keep-old applies only to 'user token'");
    }
    if (change.kind == ROLES_USER_ROTATE) {
        change.rotation = strcmp(words[0], "finish-rotation") == 0 ? ROLES_ROTATION_FINISH
                                                                   : ROLES_ROTATION_CANCEL;
    }
    int code = wanted > 0 ? name_into(ctl, words[1], change.user) : CTL_DONE;
    code = code == CTL_DONE && wanted > 1 ? name_into(ctl, words[2], change.role) : code;
    code = code == CTL_DONE ? ctl_connect(ctl) : code;
    if (code != CTL_DONE) {
        return code;
    }
    return list ? list_users(ctl) : change_user(ctl, words[1], &change, flags);
}

/* ---- roles ---- */

static int list_roles(struct ctl *ctl)
{
    struct roles roles;
    roles_init(&roles);
    int code = ctl_fetch_roles(ctl, &roles, NULL, NULL);
    json_t *all = json_array();
    for (uint32_t i = 0; i < roles.role_count; i++) {
        const struct roles_role *role = &roles.roles[i];
        json_t *permissions = json_array();
        if (!ctl->json) {
            printf("%s\n", role->name);
        }
        for (uint32_t k = 0; k < role->permission_count; k++) {
            const struct roles_permission *at = &role->permissions[k];
            struct bytes prefix = bytes_of(at->prefix, at->prefix_size);
            json_t *text = ctl_json_text(prefix);
            (void)json_array_append_new(
                permissions, json_pack("{s:b, s:b, s:o}", "read", (at->rights & RIGHT_READ) != 0,
                                       "write", (at->rights & RIGHT_WRITE) != 0, "prefix",
                                       text != NULL ? text : json_null()));
            if (!ctl->json) {
                printf("    %-15s %s", roles_rights_text(at->rights), prefix.size > 0 ? "'" : "");
                terminal_print_field(prefix);
                printf("%s\n", prefix.size > 0 ? "'..." : "all keys");
            }
        }
        (void)json_array_append_new(
            all, json_pack("{s:s, s:o}", "role", role->name, "permissions", permissions));
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(all);
    } else {
        json_decref(all);
    }
    roles_deinit(&roles);
    return code;
}

static uint32_t rights_named(const char *word)
{
    return strcmp(word, "read") == 0        ? RIGHT_READ
           : strcmp(word, "write") == 0     ? RIGHT_WRITE
           : strcmp(word, "readwrite") == 0 ? RIGHT_READ | RIGHT_WRITE
                                            : 0;
}

static int run_role(struct ctl *ctl, char **words, int count)
{
    const char *verb = words[0];
    struct roles_change change = {0};
    bool list = strcmp(verb, "list") == 0 || strcmp(verb, "ls") == 0;
    bool permission = false;
    if (strcmp(verb, "add") == 0) {
        change.kind = ROLES_ROLE_ADD;
    } else if (strcmp(verb, "delete") == 0 || strcmp(verb, "rm") == 0) {
        change.kind = ROLES_ROLE_DELETE;
    } else if (strcmp(verb, "grant-permission") == 0 || strcmp(verb, "revoke-permission") == 0) {
        permission = true;
        change.kind = verb[0] == 'g' ? ROLES_ROLE_GRANT : ROLES_ROLE_REVOKE;
    } else if (!list) {
        return ctl_usage(
            ctl,
            "unknown action '%s': use add, delete, list, grant-permission or revoke-permission",
            verb);
    }
    if (permission ? count < 3 || count > 4 : count != (list ? 1 : 2)) {
        return ctl_usage(ctl, "usage: shardctl role %s%s", verb,
                         permission ? " ROLE read|write|readwrite [PREFIX]"
                         : list     ? ""
                                    : " ROLE");
    }
    int code = list ? CTL_DONE : name_into(ctl, words[1], change.role);
    if (code == CTL_DONE && permission) {
        change.rights = rights_named(words[2]);
        change.prefix = count == 4 ? bytes_of_string(words[3]) : BYTES_EMPTY;
        if (change.rights == 0) {
            code =
                ctl_usage(ctl, "invalid permission '%s': use read, write or readwrite", words[2]);
        }
    }
    code = code == CTL_DONE ? ctl_connect(ctl) : code;
    if (code != CTL_DONE || list) {
        return code == CTL_DONE ? list_roles(ctl) : code;
    }
    code = ctl_change_roles(ctl, &change);
    return code == CTL_DONE ? ctl_say_done(ctl) : code;
}

/* ---- commands ---- */

int ctl_auth(struct ctl *ctl, int argc, char **argv)
{
    const struct ctl_spec spec = {
        .name = "auth",
        .subcommands = CTL_NAMES("enable", "disable", "status", "restore"),
        .summary = "enable, disable or inspect authorization",
        .usage = "enable|disable|status|restore",
        .examples = "shardctl auth enable\n"
                    "shardctl auth status\n"
                    "shardctl auth disable\n"
                    "shardctl auth restore",
        .details = "'shardctl init' enables authorization in a cluster of nodes with TLS. While it "
                   "is off, every\nclient that can connect has full access.\n\n"
                   "Actions:\n"
                   "  enable   Enforce permissions. You must connect as a user with the admin "
                   "role. Create one with\n"
                   "           'shardctl user add NAME --role=admin', where NAME is your "
                   "certificate's common name.\n"
                   "  disable  Stop enforcing permissions.\n"
                   "  status   Show whether authorization is on and whether all servers have the "
                   "current rules.\n"
                   "  restore  Copy users, roles and quotas from the groups to controllers that "
                   "have lost them.\n\n"
                   "Servers authenticate with their certificates and need no user.",
        .positional_min = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run_auth(ctl, words, count);
    }
    free(words);
    return code;
}

int ctl_user(struct ctl *ctl, int argc, char **argv)
{
    struct user_flags given = {0};
    const struct flag rows[] = {
        {"role", FLAG_STRING, &given.role, 0, 0, false, NULL, "ROLE",
         "With add: grant this role to the new user."},
        {"token", FLAG_BOOL, &given.token, 0, 0, false, NULL, NULL,
         "With add: also create a token and print it."},
        {"ttl", FLAG_DURATION, &given.ttl_ns, NS_PER_S, 36500 * 86400ull * NS_PER_S, false, NULL,
         "TIME", "The lifetime of the new token, such as 12h or 90d. By default it never expires."},
        {"keep-old", FLAG_DURATION, &given.keep_old_ns, NS_PER_S, 36500 * 86400ull * NS_PER_S,
         false, NULL, "TIME",
         "With token: the previous token stays valid this long, unless it expires earlier."},
    };
    const struct ctl_spec spec = {
        .name = "user",
        .subcommands = CTL_NAMES("add", "delete", "rm", "list", "ls", "grant-role", "revoke-role",
                                 "token", "finish-rotation", "cancel-rotation"),
        .summary = "manage users, their roles and their tokens",
        .usage = "add|delete|list|grant-role|revoke-role|token|finish-rotation|cancel-rotation "
                 "[USER [ROLE]]",
        .examples = "shardctl user add alice --role=admin\n"
                    "shardctl user grant-role alice orders\n"
                    "shardctl user token alice --ttl=90d\n"
                    "shardctl user token alice --keep-old=1d\n"
                    "shardctl user delete alice",
        .details =
            "A client authenticates as a user with the user's token, or with a certificate "
            "whose common name\n"
            "or subject alternative name is the user name. The roles admin and node are "
            "built in.\n\n"
            "If a deleted user had the name, 'user add' appends a random suffix, so that the old\n"
            "credentials stay invalid. Commands accept the name with or without it.\n\n"
            "'user token' creates a token, prints it once, and invalidates the user's "
            "previous tokens.\n"
            "With --keep-old, it starts a rotation, during which both tokens are valid. To end it "
            "early,\n"
            "'finish-rotation' revokes the old token, and 'cancel-rotation' revokes the new one.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 3,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run_user(ctl, words, count, &given);
    }
    free(words);
    return code;
}

int ctl_role(struct ctl *ctl, int argc, char **argv)
{
    const struct ctl_spec spec = {
        .name = "role",
        .subcommands =
            CTL_NAMES("add", "delete", "rm", "list", "ls", "grant-permission", "revoke-permission"),
        .summary = "manage roles and their permissions on key prefixes",
        .usage = "add|delete|list|grant-permission|revoke-permission [ROLE "
                 "[read|write|readwrite [PREFIX]]]",
        .examples = "shardctl role add orders\n"
                    "shardctl role grant-permission orders readwrite orders/\n"
                    "shardctl role revoke-permission orders write orders/\n"
                    "shardctl role list",
        .details = "A permission applies to all keys that start with PREFIX. Without PREFIX, it "
                   "applies to all keys.\n"
                   "Assign a role to a user with 'shardctl user grant-role'.",
        .positional_min = 1,
        .positional_max = 4,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run_role(ctl, words, count);
    }
    free(words);
    return code;
}
