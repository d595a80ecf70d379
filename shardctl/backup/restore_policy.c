/* See restore_policy.h. */
#include "shardctl/backup/restore_policy.h"

#include "cluster/control/issuer.h"
#include "cluster/policy/backup_user.h"
#include "cluster/policy/user_names.h"
#include "shardctl/access/roles.h"
#include "shardctl/backup/operator.h"
#include "shardctl/backup/policy_fetch.h"
#include "shardctl/backup/saved_ca.h"
#include "shardctl/view.h"
#include <inttypes.h>
#include <string.h>
#include <time.h>

#define STATUS_TIMEOUT_NS (2 * NS_PER_S)
#define STATUS_EVERY_NS   (50 * NS_PER_MS)

/* ---- comparing ---- */

/* Shares the memory of `roles`. */
static struct roles without_quotas(const struct roles *roles)
{
    struct roles view = *roles;
    view.quotas = (struct quotas){0};
    return view;
}

/* The user of scheduled backups belongs to one process, and is neither compared nor restored. */
static int decode_without_runners(struct bytes bytes, struct roles *roles)
{
    int error = roles_decode(bytes, roles);
    bool enabled = roles->enabled;
    roles->enabled = false; /* or roles_change requires an administrator */
    for (uint32_t i = roles->user_count; error == 0 && i-- > 0;) {
        char why[RPC_ERROR_TEXT_BYTES_MAX];
        uint64_t version = roles->version;
        struct roles_change change = {.kind = ROLES_USER_DELETE};
        memcpy(change.user, roles->users[i].name, sizeof(change.user));
        if (backup_is_runner_user(change.user)) {
            error = roles_change(roles, &change, why, sizeof(why));
            roles->version = version;
        }
    }
    roles->enabled = enabled;
    return error;
}

/* Leaves out what the controllers maintain by themselves. */
static void encode_content(const struct roles *roles, struct buf *out)
{
    struct roles view = *roles;
    view.version = view.foundation = view.inherited_version = view.secret = 0;
    view.hosts = (struct hosts){0};
    view.users = mem_calloc(view.user_count + 1, sizeof(*view.users));
    for (uint32_t i = 0; i < view.user_count; i++) {
        view.users[i] = roles->users[i];
        view.users[i].node_version = 0;
    }
    roles_encode(&view, out);
    free(view.users);
}

static bool same_content(const struct roles *a, const struct roles *b)
{
    struct buf left = {0};
    struct buf right = {0};
    encode_content(a, &left);
    encode_content(b, &right);
    bool same = bytes_equal(buf_view(&left), buf_view(&right));
    buf_deinit(&left);
    buf_deinit(&right);
    return same;
}

/* Adds the user if necessary. Returns NULL if it does not fit. */
static struct roles_user *grant(struct roles *roles, const char *name, const char *role)
{
    char why[RPC_ERROR_TEXT_BYTES_MAX];
    struct roles_change change = {.kind = ROLES_USER_ADD};
    (void)snprintf(change.user, sizeof(change.user), "%s", name);
    (void)snprintf(change.role, sizeof(change.role), "%s", role);
    bool enabled = roles->enabled;
    roles->enabled = false; /* or roles_change requires an administrator */
    int error = roles_change(roles, &change, why, sizeof(why));
    if (error == 0 || error == ERR_EXISTS) {
        change.kind = ROLES_USER_GRANT;
        error = roles_change(roles, &change, why, sizeof(why));
    }
    roles->enabled = enabled;
    bool fits = error == 0 || error == ERR_EXISTS;
    return fits ? &roles->users[roles_find_user(roles, name) - roles->users] : NULL;
}

/* Adds the target's users that have the role `node`, which its servers may depend on. */
static bool keep_server_users(struct roles *wanted, const struct roles *present)
{
    for (uint32_t i = 0; i < present->user_count; i++) {
        if ((roles_rights(present, &present->users[i]) & RIGHT_NODE) == 0) {
            continue;
        }
        struct roles_user *user = grant(wanted, present->users[i].name, ROLES_NODE);
        if (user == NULL) {
            return false;
        }
        user->node_version =
            present->hosts.count > 0 ? present->users[i].node_version : wanted->version;
    }
    return true;
}

/* The administrator that `shardctl init` creates in a cluster of nodes, or NULL. */
static const struct roles_user *find_init_admin(const struct roles *roles)
{
    const struct roles_user *user = user_names_find(roles, ISSUER_ADMIN);
    bool has_nodes = false;
    for (uint32_t i = 0; i < roles->hosts.count; i++) {
        has_nodes |= roles->hosts.items[i].group_id == HOSTS_GROUP_NODES &&
                     roles->hosts.items[i].left_version == 0;
    }
    return has_nodes && (roles_rights(roles, user) & RIGHT_ADMIN) != 0 ? user : NULL;
}

/* The operator's profile depends on that administrator. It keeps its token too. A token of the
 * backup must not gain administrator permissions. */
static bool keep_init_admin(struct roles *wanted, const struct roles *present)
{
    const struct roles_user *admin = find_init_admin(present);
    if (admin == NULL) {
        return true;
    }
    bool was_admin =
        (roles_rights(wanted, roles_find_user(wanted, admin->name)) & RIGHT_ADMIN) != 0;
    struct roles_user *user = grant(wanted, admin->name, ROLES_ADMIN);
    if (user != NULL && (admin->has_token || !was_admin)) {
        user->has_token = admin->has_token;
        user->token_expires_ms = admin->token_expires_ms;
        user->rotation = admin->rotation;
        memcpy(user->token, admin->token, sizeof(user->token));
    }
    return user != NULL;
}

/* Keeps the target's servers, initial administrator, secret and revocations. Of the backup's hosts,
 * only those that had left are kept: the others may be about to join the target. */
static bool adapt_to_target(struct roles *wanted, const struct roles *present)
{
    struct hosts hosts = {0};
    for (uint32_t i = 0; i < present->hosts.count; i++) {
        hosts_add(&hosts, &present->hosts.items[i]);
    }
    for (uint32_t i = 0; i < wanted->hosts.count; i++) {
        if (wanted->hosts.items[i].left_version != 0) {
            hosts_add(&hosts, &wanted->hosts.items[i]);
        }
    }
    hosts_deinit(&wanted->hosts);
    wanted->hosts = hosts;
    wanted->secret = present->secret;
    bool fits = keep_server_users(wanted, present) && keep_init_admin(wanted, present);
    for (uint32_t i = 0; fits && i < present->revoked.count; i++) {
        fits = revocations_add(&wanted->revoked, &present->revoked.items[i]) == 0;
    }
    return fits;
}

/* The users that a restore removes are deleted like any other. */
static void retire_removed_users(struct roles *wanted, const struct roles *present)
{
    for (uint32_t i = 0; i < present->user_count; i++) {
        const char *name = present->users[i].name;
        if (roles_find_user(wanted, name) == NULL && user_names_needs_entry(wanted, name)) {
            const struct certificate_id entry = user_names_entry(name);
            (void)!revocations_add(&wanted->revoked, &entry); /* there is space */
        }
    }
}

/* Whether replacing the target's policy discards nothing. */
static bool is_replaceable(const struct roles *present, const struct roles *wanted)
{
    const struct roles interrupted = without_quotas(wanted);
    struct roles servers;
    roles_init(&servers);
    servers.enabled = present->enabled && find_init_admin(present) != NULL;
    bool empty = adapt_to_target(&servers, present) && same_content(present, &servers);
    roles_deinit(&servers);
    return empty || same_content(present, &interrupted);
}

/* With the backup's CA, the certificates of the former machines become valid here. */
static void drop_server_users(struct roles *wanted)
{
    bool enabled = wanted->enabled;
    wanted->enabled = false; /* or roles_change requires an administrator */
    for (uint32_t i = wanted->user_count; i-- > 0;) {
        char why[RPC_ERROR_TEXT_BYTES_MAX];
        struct roles_change change = {.kind = ROLES_USER_DELETE};
        (void)snprintf(change.user, sizeof(change.user), "%s", wanted->users[i].name);
        if (roles_rights(wanted, &wanted->users[i]) == RIGHT_NODE) {
            (void)!roles_change(wanted, &change, why, sizeof(why)); /* the user exists */
        }
    }
    wanted->enabled = enabled;
}

/* ---- deciding ---- */

static bool brings_ca(const struct policy_request *request, const struct roles *present)
{
    return request->ca != NULL && !request->same_cluster && present != NULL &&
           (!request->has_prefix || request->mode == POLICY_REPLACE) &&
           find_init_admin(present) != NULL;
}

struct decision {
    enum policy_action action;
    const char *message; /* the reason for a refusal, or a note; NULL: none */
};

#define OR_SKIP "or add --users=skip to restore only the rows"

/* In these functions, `present` is NULL if the target has authorization on and the operator is no
 * administrator. */
static struct decision decide_without_users(const struct policy_request *request,
                                            const struct roles *present)
{
    bool open = present != NULL && !present->enabled;
    if (request->mode == POLICY_REPLACE) {
        return (struct decision){POLICY_REFUSE, "the backup has no users, roles or quotas for this "
                                                "point; leave out --users=replace"};
    }
    if (!request->saved->recorded) {
        return (struct decision){POLICY_NOT_SAVED,
                                 "users, roles and quotas are not restored, because the backup is "
                                 "from a version before 0.3; check 'shardctl auth status'"};
    }
    if (open && !request->same_cluster) {
        return (struct decision){
            POLICY_REFUSE,
            "the rows were protected by authorization, which is off in this cluster, and the "
            "backup has no users because it was not made by an administrator. Create the users "
            "and run 'shardctl auth enable', " OR_SKIP};
    }
    return (struct decision){POLICY_NOT_SAVED, "users, roles and quotas are not restored, because "
                                               "the backup was not made by an administrator"};
}

static struct decision decide(const struct ctl *ctl, const struct policy_request *request,
                              const struct roles *present, struct roles *wanted)
{
    bool forced = request->mode == POLICY_REPLACE;
    if (decode_without_runners(buf_view(&request->saved->data), wanted) != 0) {
        return (struct decision){POLICY_REFUSE, "the backup's users and roles have an unknown "
                                                "format. Use a newer shardctl, " OR_SKIP};
    }
    if (present == NULL) {
        return (struct decision){forced ? POLICY_REFUSE : POLICY_KEEP,
                                 "users, roles and quotas are not restored, because that needs "
                                 "the role 'admin'"};
    }
    if (brings_ca(request, present)) {
        drop_server_users(wanted);
    }
    if (!adapt_to_target(wanted, present)) {
        return (struct decision){POLICY_REFUSE,
                                 "this cluster's revocations and users with the role 'node' do not "
                                 "fit beside the backup's. Remove some, " OR_SKIP};
    }
    if (!forced && !request->same_cluster && find_init_admin(present) != NULL) {
        wanted->enabled |=
            present->enabled; /* a backup of an open cluster must not open this one */
    }
    if (same_content(present, wanted)) {
        return (struct decision){POLICY_EQUAL, NULL};
    }
    if (wanted->enabled && ctl->tls_certificate == NULL && (forced || !request->same_cluster)) {
        return (struct decision){POLICY_REFUSE,
                                 "the rows were protected by authorization, which needs TLS. Use "
                                 "TLS for this cluster, " OR_SKIP ", readable by every client"};
    }
    if (!forced &&
        (request->same_cluster || request->has_prefix || !is_replaceable(present, wanted))) {
        if (wanted->enabled && !present->enabled && !request->same_cluster) {
            return (struct decision){
                POLICY_REFUSE,
                "the rows were protected by authorization, which is off in this cluster. Add "
                "--users=replace to replace all users, roles and quotas with the "
                "backup's, " OR_SKIP};
        }
        return (struct decision){POLICY_KEEP,
                                 "the cluster keeps its users, roles and quotas, which differ from "
                                 "the backup's; --users=replace restores them"};
    }
    if (wanted->enabled && !operator_is_admin(ctl, wanted)) {
        return (struct decision){POLICY_REFUSE,
                                 "the backup's users would lock you out. Use a valid certificate "
                                 "or token of one of its administrators, " OR_SKIP};
    }
    retire_removed_users(wanted, present);
    return (struct decision){POLICY_RESTORE,
                             present->enabled && !wanted->enabled
                                 ? "this switches authorization off, as it is in the backup"
                                 : NULL};
}

static void print_admins(const struct roles *roles)
{
    for (uint32_t i = 0; i < roles->user_count; i++) {
        if ((roles_rights(roles, &roles->users[i]) & RIGHT_ADMIN) != 0) {
            (void)fprintf(stderr, "administrator in the backup: %s\n", roles->users[i].name);
        }
    }
}

static int report(struct ctl *ctl, const struct policy_plan *plan, const char *message,
                  bool dry_run)
{
    if (plan->action == POLICY_REFUSE) {
        print_admins(&plan->wanted);
        if (!dry_run) {
            return ctl_fail(ctl, CTL_NOT_DONE, "%s. Nothing was written", message);
        }
        (void)fprintf(stderr, "warning: the restore would be refused: %s\n", message);
    } else if (message != NULL) {
        (void)fprintf(stderr, "warning: %s\n", message);
    }
    return CTL_DONE;
}

static void find_missing_users(struct policy_plan *plan, const struct roles *present)
{
    for (uint32_t i = 0; i < plan->wanted.user_count; i++) {
        const struct roles_user *user = &plan->wanted.users[i];
        bool is_server = roles_rights(&plan->wanted, user) == RIGHT_NODE;
        if (!is_server && roles_find_user(present, user->name) == NULL) {
            ARRAY_PUSH(&plan->missing, user->name);
        }
    }
}

int policy_plan_init(struct policy_plan *plan, struct ctl *ctl,
                     const struct policy_request *request)
{
    *plan = (struct policy_plan){.action = POLICY_KEEP,
                                 .ca_outcome = request->ca != NULL ? "kept" : "not_saved"};
    if (request->mode == POLICY_SKIP) {
        return CTL_DONE;
    }
    struct saved_policy target = {0};
    struct roles roles;
    roles_init(&roles);
    int code = policy_fetch(ctl, &target);
    if (target.data.size > 0 && decode_without_runners(buf_view(&target.data), &roles) != 0) {
        code = ctl_fail(ctl, CTL_NOT_DONE,
                        "the cluster's users have an unknown format; use a newer shardctl");
    }
    if (code == CTL_DONE) {
        const struct roles *present = saved_policy_is_denied(&target) ? NULL : &roles;
        const struct decision decision = request->saved->data.size > 0
                                             ? decide(ctl, request, present, &plan->wanted)
                                             : decide_without_users(request, present);
        plan->action = decision.action;
        plan->compared = present != NULL && request->saved->data.size > 0;
        if (plan->action == POLICY_KEEP && present != NULL) {
            find_missing_users(plan, present);
        }
        if ((plan->action == POLICY_RESTORE || plan->action == POLICY_EQUAL) &&
            brings_ca(request, present)) {
            plan->ca = request->ca;
            plan->ca_outcome = request->dry_run ? "would_restore" : "kept";
            plan->is_new_cluster =
                plan->action == POLICY_EQUAL || is_replaceable(&roles, &plan->wanted);
        }
        code = report(ctl, plan, decision.message, request->dry_run);
    }
    roles_deinit(&roles);
    saved_policy_deinit(&target);
    return code;
}

void policy_plan_deinit(struct policy_plan *plan)
{
    roles_deinit(&plan->wanted);
    ARRAY_DEINIT(&plan->missing);
}

/* ---- applying ---- */

static int replace(struct ctl *ctl, const struct roles *roles)
{
    struct buf state = {0};
    roles_encode(roles, &state);
    int code = ctl_change_roles(
        ctl, &(struct roles_change){.kind = ROLES_RESTORE, .state = buf_view(&state)});
    buf_deinit(&state);
    return code;
}

/* Returns a group that owns shards and may still serve by an older policy, or 0. */
static uint64_t find_lagging_group(const struct view *view, uint64_t version)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        bool lags = replica->error == 0 ? replica->status->roles_version < version
                                        : view_leader(view, replica->group_id) == NULL;
        for (uint32_t shard = 0; lags && shard < view->config->shard_count; shard++) {
            if (replica->group_id != 0 && view->config->owners[shard] == replica->group_id) {
                return replica->group_id;
            }
        }
    }
    return 0;
}

static int await_enforcement(struct ctl *ctl)
{
    struct saved_policy policy = {0};
    uint64_t deadline_ns = ctl_deadline_ns(ctl);
    int code = policy_fetch(ctl, &policy);
    while (code == CTL_DONE) {
        struct view view;
        code = view_take(ctl, STATUS_TIMEOUT_NS, VIEW_PLAIN, &view);
        uint64_t group = code == CTL_DONE ? find_lagging_group(&view, policy.version) : 0;
        view_deinit(&view);
        if (group == 0) {
            break;
        }
        if (clock_now_ns(ctl->clock) >= deadline_ns) {
            code = ctl_fail(ctl, CTL_UNREACHABLE,
                            "group %" PRIu64 " does not enforce the backup's users yet, so no rows "
                            "were written. Check 'shardctl auth status' and run the command again",
                            group);
        }
        (void)nanosleep(&(struct timespec){.tv_nsec = (long)STATUS_EVERY_NS}, NULL);
    }
    saved_policy_deinit(&policy);
    return code;
}

int policy_restore_users(const struct policy_plan *plan, struct ctl *ctl)
{
    if (plan->action == POLICY_RESTORE) {
        const struct roles users = without_quotas(&plan->wanted);
        int code = replace(ctl, &users);
        return code == CTL_DONE ? await_enforcement(ctl) : code;
    }
    /* An earlier run may have been interrupted while it waited. */
    return plan->action == POLICY_EQUAL && plan->wanted.enabled ? await_enforcement(ctl) : CTL_DONE;
}

int policy_restore_quotas(const struct policy_plan *plan, struct ctl *ctl)
{
    if (plan->action != POLICY_RESTORE || plan->wanted.quotas.count == 0) {
        return CTL_DONE;
    }
    /* Writing the rows may have taken hours. Keep what administrators have changed meanwhile. */
    struct roles roles;
    roles_init(&roles);
    int code = ctl_fetch_roles(ctl, &roles, NULL, NULL);
    for (uint32_t i = 0; code == CTL_DONE && i < plan->wanted.quotas.count; i++) {
        const struct quota *quota = &plan->wanted.quotas.all[i];
        char why[RPC_ERROR_TEXT_BYTES_MAX];
        bool applies = (quota->user[0] == '\0' || roles_find_user(&roles, quota->user) != NULL) &&
                       quotas_find(&roles.quotas, quota->user, quota_prefix(quota)) == NULL;
        if (applies && quotas_set(&roles.quotas, quota->user, quota_prefix(quota),
                                  quota->operations, quota->bytes, why, sizeof(why)) != 0) {
            code = ctl_fail(ctl, CTL_NOT_DONE, "cannot restore the quotas: %s", why);
        }
    }
    code = code == CTL_DONE ? replace(ctl, &roles) : code;
    roles_deinit(&roles);
    return code;
}

int policy_restore_ca(struct policy_plan *plan, struct ctl *ctl)
{
    return plan->ca != NULL
               ? saved_ca_restore(ctl, plan->ca, plan->is_new_cluster, &plan->ca_outcome)
               : CTL_DONE;
}

const char *policy_action_name(enum policy_action action, bool dry_run)
{
    static const char *const names[] = {
        [POLICY_NOT_SAVED] = "not_saved", [POLICY_KEEP] = "kept",      [POLICY_EQUAL] = "equal",
        [POLICY_RESTORE] = "restored",    [POLICY_REFUSE] = "refused",
    };
    return dry_run && action == POLICY_RESTORE ? "would_restore" : names[action];
}

json_t *policy_plan_missing_json(const struct policy_plan *plan)
{
    if (!plan->compared) {
        return json_null();
    }
    json_t *names = json_array();
    for (size_t i = 0; i < plan->missing.count; i++) {
        (void)json_array_append_new(names, ctl_json_text(bytes_of_string(plan->missing.items[i])));
    }
    return names;
}

void policy_plan_print(const struct policy_plan *plan, const char *verb, FILE *out)
{
    enum { SHOWN_MAX = 10 };
    if (plan->missing.count > 0) {
        (void)fprintf(out, "the cluster lacks %zu of the backup's users:", plan->missing.count);
        for (size_t i = 0; i < plan->missing.count && i < SHOWN_MAX; i++) {
            (void)fprintf(out, " %s", plan->missing.items[i]);
        }
        (void)fprintf(out, "%s; --users=replace restores them\n",
                      plan->missing.count > SHOWN_MAX ? " and others" : "");
    }
    if (plan->action == POLICY_RESTORE) {
        (void)fprintf(out, "%s %u users, %u roles and %u quotas, with authorization %s\n", verb,
                      plan->wanted.user_count, plan->wanted.role_count, plan->wanted.quotas.count,
                      plan->wanted.enabled ? "on" : "off");
    }
    if (plan->ca != NULL && strstr(plan->ca_outcome, "restore") != NULL) {
        (void)fprintf(out, "%s the built-in CA\n", verb);
    }
}
