/* Authorizes calls: see auth.h and auth_internal.h. */
#include "server/auth/auth_internal.h"

#include "base/assert.h"
#include "base/flags/secrets.h"
#include "base/limits/budget.h"
#include "base/limits/peer.h"
#include "base/log.h"
#include "base/mutant.h"
#include "base/node/link.h"
#include "cluster/policy/backup_user.h"
#include "proto/etcd/prefix.h"
#include "proto/redis/row_keys.h"
#include "server/auth/audit.h"
#include "server/auth/connection/outdated.h"
#include "server/auth/connection/slot.h"
#include "server/auth/forwarded.h"
#include "server/auth/job_access.h"
#include "server/auth/request.h"
#include "server/auth/servers.h"
#include "server/auth/token.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- who calls ---- */

struct who {
    const struct roles_user *user; /* NULL: none */
    /* For people: of the user, or that of the certificate or the token. */
    char name[ROLES_NAME_BYTES_MAX];
    bool is_server;
    bool is_forwarded;
    bool bad_forwarder;
    bool bad_token;
    bool expired_token;
    bool is_plaintext;
    bool has_left;                 /* the user's role `node` no longer applies */
    bool is_excluded;              /* servers_exclude; evaluated only where it matters */
    bool is_trusted;               /* see auth_trust_only */
    bool proves_revert;            /* see vouchers.h */
    const char *certificate_fault; /* NULL: none */
};

static bool proves_revert(const struct rules *rules, const struct rpc_caller *caller)
{
    return caller->vouchers.size > 0 && caller->forwarded.size == 0 && !servers_exclude(caller) &&
           vouchers_prove_revert(rules->auth->vouchers, caller->vouchers);
}

static void identify_sender(const struct rules *rules, const struct rpc_caller *caller,
                            struct who *out)
{
    *out = (struct who){.certificate_fault = auth__certificate_fault(rules, caller)};
    if (out->certificate_fault != NULL) {
        snprintf(out->name, sizeof(out->name), "%s", caller->common_name);
        /* A reverted controller may create a key list with a new epoch and outdated keys. */
        out->proves_revert = strcmp(out->certificate_fault, AUTH_FAULT_FORMER_NODE) == 0 &&
                             proves_revert(rules, caller);
        return;
    }
    if (caller == NULL || !caller->is_certified) {
        out->is_plaintext =
            caller != NULL && (caller->certificate == NULL || caller->certificate[0] == '\0');
        return;
    }
    out->is_excluded = rules->awaits_leader && servers_exclude(caller);
    out->is_trusted = auth__is_trusted(rules->auth, caller);
    if (caller->token[0] != '\0') {
        uint64_t expires_ms = 0;
        out->user = token_user(&rules->roles, caller->token, out->name, &expires_ms);
        out->expired_token = out->user != NULL && auth__has_expired(rules->auth, expires_ms);
        out->user = out->expired_token ? NULL : out->user;
        out->bad_token = out->user == NULL;
        return;
    }
    out->user = roles_find_user(&rules->roles, caller->common_name);
    for (size_t i = 0; i < caller->name_count && out->user == NULL; i++) {
        out->user =
            servers_exclude(caller) ? NULL : roles_find_user(&rules->roles, caller->names[i]);
    }
    const char *certified = caller->common_name[0] != '\0' ? caller->common_name
                            : caller->name_count > 0       ? caller->names[0]
                                                           : "";
    snprintf(out->name, sizeof(out->name), "%s", out->user != NULL ? out->user->name : certified);
    out->is_server = servers_know(&rules->servers, caller);
    out->has_left = !out->is_server && auth__has_left(rules, caller, out->user);
    out->is_excluded |=
        (roles_rights(&rules->roles, out->user) & RIGHT_NODE) != 0 && servers_exclude(caller);
    out->proves_revert = proves_revert(rules, caller);
}

static uint32_t rights_of(const struct rules *rules, const struct who *who)
{
    uint32_t rights = roles_rights(&rules->roles, who->user);
    if (who->is_forwarded) {
        return rights & (RIGHT_READ | RIGHT_WRITE); /* only calls on keys are forwarded */
    }
    return who->is_server                      ? rights | RIGHT_NODE
           : who->has_left || who->is_excluded ? rights & ~(uint32_t)RIGHT_NODE
                                               : rights;
}

/* The user named by a forwarded certificate. Only a server can vouch for one. */
static void identify_forwarded(const struct rules *rules, const struct rpc_caller *caller,
                               struct who *out)
{
    struct rpc_caller sender = *caller;
    sender.token = "";
    identify_sender(rules, &sender, out);
    if ((rights_of(rules, out) & RIGHT_NODE) == 0) {
        out->user = NULL;
        out->bad_forwarder = true;
        return;
    }
    *out = (struct who){0};
    struct certificate certificate;
    struct bytes names;
    if (!forwarded_decode(caller->forwarded, &certificate, &names)) {
        return;
    }
    for (size_t at = 0; at < names.size && out->user == NULL;) {
        const char *name = (const char *)names.data + at;
        out->user = roles_find_user(&rules->roles, name);
        if (at == 0 || out->user != NULL) {
            snprintf(out->name, sizeof(out->name), "%s", name);
        }
        at += strlen(name) + 1;
    }
}

static void identify(const struct rules *rules, const struct rpc_caller *caller, struct who *out)
{
    if (caller == NULL || caller->forwarded.size == 0) {
        identify_sender(rules, caller, out);
        return;
    }
    if (caller->token[0] == '\0' || strcmp(caller->token, FORWARDED_NO_TOKEN) == 0) {
        identify_forwarded(rules, caller, out);
    } else {
        identify_sender(rules, caller, out);
    }
    out->is_forwarded = true;
    out->bad_forwarder |= out->certificate_fault != NULL; /* so far, that is the sender's */
    if (out->certificate_fault == NULL) {
        out->certificate_fault = auth__forwarded_fault(rules, caller);
        out->user = out->certificate_fault == NULL ? out->user : NULL;
    }
}

uint64_t auth_account(struct auth *auth, const struct rpc_caller *caller)
{
    if (auth != NULL && caller != NULL && caller->is_certified) {
        struct rules *rules = rules_ref(auth);
        struct who who;
        identify(rules, caller, &who);
        bool is_server = (rights_of(rules, &who) & RIGHT_NODE) != 0;
        bool is_user = who.user != NULL;
        rules_unref(rules);
        if (is_server || is_user) {
            return is_server ? ACCOUNT_CLUSTER : account_of_user(bytes_of_string(who.name));
        }
    }
    return peer_account(peer_of_uri(caller != NULL && caller->peer != NULL ? caller->peer : ""));
}

void auth_identity_init(struct auth_identity *identity, struct auth *auth,
                        const struct rpc_caller *caller)
{
    *identity = (struct auth_identity){.token = FORWARDED_NO_TOKEN};
    struct certificate certificate;
    bool named = false;
    if (auth != NULL && caller != NULL && caller->is_certified && caller->forwarded.size == 0) {
        struct rules *rules = rules_ref(auth);
        struct who who;
        identify(rules, caller, &who);
        /* Quotas and the audit log need the name even while authorization is off. */
        named = !who.bad_token && who.certificate_fault == NULL &&
                (who.user != NULL || rules->roles.enabled || auth->audit_always) &&
                certificate_cache_parse(caller->certificate, &certificate);
        if (named && who.user != NULL) {
            memcpy(identity->user, who.name, sizeof(identity->user));
        }
        if (named && caller->token[0] != '\0') {
            snprintf(identity->token, sizeof(identity->token), "%s", caller->token);
        }
        rules_unref(rules);
    }
    forwarded_encode(caller, named ? &certificate : NULL, &identity->forwarded);
}

void auth_identity_deinit(struct auth_identity *identity)
{
    explicit_bzero(identity->token, sizeof(identity->token));
    buf_deinit(&identity->forwarded);
}

/* An invalid certificate has no permissions, even while authorization is off. */
static bool is_restricted(const struct rules *rules, const struct rpc_caller *caller)
{
    return rules->roles.enabled || auth__certificate_fault(rules, caller) != NULL ||
           auth__forwarded_fault(rules, caller) != NULL;
}

void auth_user_of(struct auth *auth, const struct rpc_caller *caller,
                  char out[ROLES_NAME_BYTES_MAX])
{
    out[0] = '\0';
    if (auth != NULL) {
        struct rules *rules = rules_ref(auth);
        struct who who;
        identify(rules, caller, &who);
        if (who.user != NULL) {
            snprintf(out, ROLES_NAME_BYTES_MAX, "%s", who.user->name);
        }
        rules_unref(rules);
    }
}

static bool has_any_right(struct auth *auth, const struct rpc_caller *caller, uint32_t rights)
{
    if (auth == NULL) {
        return true;
    }
    struct rules *rules = rules_ref(auth);
    struct who who;
    identify(rules, caller, &who);
    bool is = !is_restricted(rules, caller) || (rights_of(rules, &who) & rights) != 0;
    rules_unref(rules);
    return is;
}

bool auth_is_server(struct auth *auth, const struct rpc_caller *caller)
{
    return has_any_right(auth, caller, RIGHT_NODE);
}

bool auth_is_staff(struct auth *auth, const struct rpc_caller *caller)
{
    return has_any_right(auth, caller, RIGHT_NODE | RIGHT_ADMIN);
}

/* ---- words of refusals ---- */

/* Printable, and cut: a key may be anything. */
static void key_text(struct bytes key, char out[100])
{
    size_t used = 0;
    size_t i = 0;
    for (; i < key.size && used < 80; i++) {
        bool plain = key.data[i] >= ' ' && key.data[i] <= '~';
        used += (size_t)snprintf(out + used, 100 - used, plain ? "%c" : "\\x%02x", key.data[i]);
    }
    snprintf(out + used, 100 - used, "%s", i < key.size ? "..." : "");
}

#define BAD_FORWARDER "' forwarded the call, but is not a server of this cluster"

static void who_text(const struct who *who, char out[120])
{
    if (who->certificate_fault != NULL && !who->bad_forwarder) {
        snprintf(out, 120, "the certificate of '%.80s' %s", who->name, who->certificate_fault);
    } else if (who->bad_forwarder) {
        snprintf(out, 120, "'%.50s" BAD_FORWARDER, who->name);
    } else if (who->expired_token) {
        snprintf(out, 120, "the token of user '%.80s' has expired", who->name);
    } else if (who->has_left) {
        snprintf(out, 120, "user '%.70s', whose host has left the cluster,", who->name);
    } else if (who->bad_token) {
        snprintf(out, 120, "the token%s%.80s is not valid", who->name[0] != '\0' ? " of user " : "",
                 who->name);
    } else if (who->user == NULL) {
        snprintf(out, 120, "there is no user '%.80s'", who->name);
    } else {
        snprintf(out, 120, "user '%.80s'", who->name);
    }
}

bool auth_denial_is_unauthenticated(const char *text)
{
    static const char *const OPENINGS[] = {"the certificate of ", "the token ",
                                           "there is no user "}; /* of who_text */
    /* The library may prepend a group and an address. Names and keys follow the first quote. */
    size_t size = text != NULL ? strcspn(text, "'") : 0;
    for (size_t i = 0; text != NULL && i < sizeof(OPENINGS) / sizeof(OPENINGS[0]); i++) {
        if (memmem(text, size, OPENINGS[i], strlen(OPENINGS[i])) != NULL) {
            return true;
        }
    }
    return false;
}

bool auth_denial_is_of_forwarder(const char *text)
{
    /* Only after the first name: a key may contain the same words. */
    const char *name = text != NULL ? strchr(text, '\'') : NULL;
    const char *rest = name != NULL ? strchr(name + 1, '\'') : NULL;
    return rest != NULL && strncmp(rest, BAD_FORWARDER, strlen(BAD_FORWARDER)) == 0;
}

/* Clients that read from a key on ask for what is behind the last key before it: the longest one that ends with 0xff. */
static void range_text(struct bytes after, char out[100])
{
    struct buf key = {0};
    buf_append_bytes(&key, after);
    if (key.size == KEY_BYTES_MAX && key.data[key.size - 1] == 0xff) {
        while (key.size > 0 && key.data[key.size - 1] == 0xff) {
            key.size--;
        }
        if (key.size > 0) {
            key.data[key.size - 1]++;
        }
    }
    key_text(buf_view(&key), out);
    buf_deinit(&key);
}

static void refuse_claim(const struct who *who, const struct claim *claim,
                         char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char name[120];
    char key[100];
    who_text(who, name);
    struct bytes prefix = claim->range.prefix;
    if (prefix.size > 0) {
        key_text(prefix, key);
    } else {
        range_text(claim->range.after, key);
    }
    const char *right = roles_rights_text(claim->right);
    if (prefix.size == 0 && claim->range.after.size == 0) {
        snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, "%s%s to %s all keys", name,
                 who->user != NULL ? " has no permission" : ": no permission", right);
    } else {
        snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, "%s%s to %s '%s'", name,
                 who->user != NULL ? " has no permission" : ": no permission", right, key);
    }
}

static void refuse_right(const struct who *who, enum method_for whom, const char *method,
                         char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char name[120];
    who_text(who, name);
    snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, "%s%s%s for %.80s", name,
             who->user != NULL ? " has no " : ": no ",
             whom == METHOD_FOR_ADMIN || whom == METHOD_FOR_STAFF ? "admin permission"
             : whom == METHOD_FOR_NODE ? "node permission (reserved for servers)"
                                       : "permission",
             method);
}

/* ---- judging ---- */

struct judgement {
    const struct rules *rules;
    const struct who *who;
    char *text; /* of the first refusal */
    bool refused;
    struct bytes key;
};

/* A node's etcd gateway has the node's certificate, and serves every keyspace. */
static bool may_access(const struct rules *rules, const struct who *who, enum right right,
                       const struct roles_range *range)
{
    return roles_may_range(&rules->roles, who->user, right, range) ||
           ((rights_of(rules, who) & RIGHT_NODE) != 0 &&
            roles_range_is_within(range, bytes_of_string(ETCD_ALL_KEYSPACES)));
}

/* claim_fn */
static bool judge_claim(void *context, const struct claim *claim)
{
    struct judgement *judgement = context;
    judgement->refused = !MUTANT(key_permission_not_checked) &&
                         !(claim->or_server && judgement->who->is_server) &&
                         !may_access(judgement->rules, judgement->who, claim->right, &claim->range);
    if (judgement->refused) {
        judgement->key = claim->range.prefix;
        refuse_claim(judgement->who, claim, judgement->text);
    } else if (judgement->who->user != NULL && !(claim->or_server && judgement->who->is_server) &&
               !job_access_permits(&judgement->rules->roles, judgement->who->user, claim,
                                   judgement->text, RPC_ERROR_TEXT_BYTES_MAX)) {
        judgement->key = claim->range.prefix;
        judgement->refused = true;
    }
    return !judgement->refused;
}

static bool has_right(const struct rules *rules, const struct who *who, enum method_for whom)
{
    uint32_t rights = rights_of(rules, who);
    switch (whom) {
    case METHOD_FOR_NONE:
        return true;
    case METHOD_FOR_USER:
        return rights != 0;
    case METHOD_FOR_ADMIN:
        return (rights & RIGHT_ADMIN) != 0 || MUTANT(admin_permission_not_checked);
    case METHOD_FOR_NODE:
        return (rights & RIGHT_NODE) != 0;
    case METHOD_FOR_STAFF:
        return (rights & (RIGHT_ADMIN | RIGHT_NODE)) != 0;
    case METHOD_FOR_KEYS:
        break;
    }
    UNREACHABLE();
}

/* The handler of IssueCertificate limits the runner further (placement__is_backup_export). */
static bool is_backup_call(const struct who *who, const struct request_method *method)
{
    return who->user != NULL && !who->is_forwarded && backup_is_runner_user(who->user->name) &&
           (strcmp(method->name, METHOD_CONTROLLER_QUERY_ROLES) == 0 ||
            strcmp(method->name, METHOD_CONTROLLER_ISSUE_CERTIFICATE) == 0);
}

/* A node names its controller's leader (AUTH_FROM_NODE), and so does --trust. Without either, any
 * host may be the leader. */
static bool may_be_leader(const struct rules *rules, const struct who *who)
{
    bool is_named = node_link_exists() || rules->auth->trusted_names != NULL;
    return rules->awaits_leader && !who->is_excluded && (who->is_trusted || !is_named);
}

/* What a server allows before its rules are confirmed: health checks, the Raft traffic that brings
 * the rules, and the status of a replica that has neither rows nor members. */
static bool needs_no_rules(const struct rules *rules, const struct who *who,
                           const struct request_method *method)
{
    if (strcmp(method->name, METHOD_PEER_MESSAGES) == 0) {
        /* While TLS is being switched on, peers may still connect without it. */
        return who->is_server || may_be_leader(rules, who) || who->is_plaintext;
    }
    return method->whom == METHOD_FOR_NONE ||
           (strcmp(method->name, METHOD_ADMIN_STATUS) == 0 && !rules->has_members);
}

/* Clients of every release read ERR_SHUTDOWN as "not executed, try another server". */
static int refuse_for_now(const char *reason, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, "%s: not executed, try again", reason);
    return ERR_SHUTDOWN;
}

/* Each request on these streams passes auth_judge_block or auth_judge_read. */
static bool is_judged_later(const struct request_method *method)
{
    return strcmp(method->name, METHOD_KV_BATCH) == 0 || strcmp(method->name, METHOD_KV_WATCH) == 0;
}

/* 0: let in. */
static int judge(const struct rules *rules, const struct who *who,
                 const struct request_method *method, struct bytes request, struct bytes *key,
                 char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    if (who->proves_revert && strcmp(method->name, METHOD_PEER_MESSAGES) == 0) {
        return 0; /* the rules are outdated, and the caller brings newer ones */
    }
    if (!rules->confirmed && !needs_no_rules(rules, who, method)) {
        return refuse_for_now(
            "this server has not received the access rules from its group or the controllers yet",
            text);
    }
    if (rules->is_empty && rules->auth->trusted_names != NULL && !who->is_trusted &&
        !who->is_server && !needs_no_rules(rules, who, method)) {
        return refuse_for_now("this controller is empty, and its --trust omits your certificate",
                              text);
    }
    if (method->whom == METHOD_FOR_NODE &&
        (rules->roles.enabled || rules->roles.revoked.count > 0) &&
        auth__sender_lacks_rules(rules, request)) {
        return refuse_for_now("the destination lacks the access rules of this group", text);
    }
    if (!rules->roles.enabled && who->certificate_fault == NULL) {
        return 0;
    }
    if (method->whom != METHOD_FOR_KEYS) {
        if (has_right(rules, who, method->whom) || is_backup_call(who, method)) {
            return 0;
        }
        refuse_right(who, method->whom, method->name, text);
        return ERR_DENIED;
    }
    if (is_judged_later(method)) {
        return 0;
    }
    struct judgement judgement = {.rules = rules, .who = who, .text = text};
    int error = request_claims(method, request, judge_claim, &judgement);
    *key = judgement.key;
    return error != 0 ? error : judgement.refused ? ERR_DENIED : 0;
}

/* ---- the guard ---- */

/* What the audit log is told when the call has ended. */
struct note {
    const struct request_method *method;
    bool is_write;
    char user[ROLES_NAME_BYTES_MAX];
    char peer[96];
    char what[512];
    struct buf written;
    struct buf key;
};

/* claim_fn */
static bool take_key(void *context, const struct claim *claim)
{
    buf_append_bytes(context, claim->range.prefix);
    return false;
}

/* Appends the key, with its size, if it is written. */
static bool take_written_key(void *keys, const struct claim *claim)
{
    if ((claim->right & RIGHT_WRITE) != 0) {
        put_sized(keys, claim->range.prefix);
    }
    return true;
}

/* Writes one record for each key from take_written_key, or `event` itself if there is none. */
static void audit_keys(const struct auth *auth, const struct audit_event *event, struct bytes keys)
{
    struct audit_event record = *event;
    struct reader reader = reader_of(keys);
    do {
        record.key = keys.size > 0 ? get_sized(&reader, keys.size) : event->key;
        audit_write(auth->audit, &record);
    } while (reader_left(&reader) > 0);
}

static struct note *note_create(const struct auth *auth, const struct request_method *method,
                                const struct who *who, const char *peer, struct bytes request)
{
    bool is_write = method->kind != 0 && !op_reads(method->kind);
    bool is_admin = method->whom == METHOD_FOR_ADMIN ||
                    strcmp(method->name, METHOD_CONTROLLER_ISSUE_CERTIFICATE) == 0;
    if (auth->audit == NULL || (!is_admin && !(is_write && auth->audit_writes))) {
        return NULL;
    }
    struct note *note = mem_calloc(1, sizeof(*note));
    note->method = method;
    note->is_write = is_write;
    snprintf(note->user, sizeof(note->user), "%s", who->name);
    snprintf(note->peer, sizeof(note->peer), "%s", peer);
    if (is_write) {
        bool unreadable = request_claims(method, request, take_key, &note->key) != 0 ||
                          request_claims(method, request, take_written_key, &note->written) != 0;
        (void)unreadable; /* the handler says so */
    } else {
        request_describe(method, request, note->what, sizeof(note->what));
        secret_hide_in_message(note->what); /* a token may have been given as a name */
    }
    return note;
}

static void guard_answered(void *context, void *opaque, int error)
{
    const struct auth *auth = context;
    struct note *note = opaque;
    const struct audit_event event = {.event = note->is_write ? "write" : "admin",
                                      .user = note->user,
                                      .peer = note->peer,
                                      .method = note->method->name,
                                      .what = note->what,
                                      .key = buf_view(&note->key),
                                      .error = error};
    audit_keys(auth, &event, buf_view(&note->written));
    buf_deinit(&note->written);
    buf_deinit(&note->key);
    free(note);
}

static void audit_refusal(const struct auth *auth, const struct who *who,
                          const struct rpc_caller *caller, const char *method, const char *what,
                          struct bytes key)
{
    if (auth->audit != NULL) {
        audit_write(auth->audit, &(struct audit_event){.event = "refused",
                                                       /* Who shows a wrong token may be anybody. */
                                                       .user = who->bad_token ? "" : who->name,
                                                       .peer = caller != NULL ? caller->peer : "",
                                                       .method = method,
                                                       .what = what,
                                                       .key = key,
                                                       .error = ERR_DENIED});
    }
}

void auth_defer_denials(struct auth *auth, uint64_t deadline_ns)
{
    atomic_store(&auth->defers_until_ns, deadline_ns);
}

static bool defers_denials(const struct auth *auth)
{
    uint64_t deadline_ns = atomic_load(&auth->defers_until_ns);
    return deadline_ns != 0 && clock_now_ns(auth->clock) < deadline_ns;
}

static bool is_key_value_call(const char *method)
{
    static const char prefix[] = "/shardkv.api.";
    return strncmp(method, prefix, sizeof(prefix) - 1) == 0;
}

static int guard_admit(void *context, const char *name, const struct rpc_caller *caller,
                       struct bytes request, void **note, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct auth *auth = context;
    const struct request_method *method = request_method_find(name);
    ASSERT(method != NULL); /* every server registers from the table */
    if (auth_admit_connection(auth, caller, text) != 0) {
        return ERR_BUSY;
    }
    bool defers = defers_denials(auth); /* first: newer rules are published before this ends */
    struct rules *rules = rules_ref(auth);
    struct who who;
    struct bytes key = BYTES_EMPTY;
    identify(rules, caller, &who);
    int error = judge(rules, &who, method, request, &key, text);
    if (error == ERR_DENIED) {
        audit_refusal(auth, &who, caller, name, text, key);
    }
    /* Only the client library calls the other services, and it reconnects by itself. */
    if (who.certificate_fault != NULL && !who.is_forwarded && is_key_value_call(name)) {
        outdated_connections_add(caller->peer);
    }
    if (defers && rules->roles.enabled && who.certificate_fault == NULL &&
        method->whom != METHOD_FOR_NODE && (error == ERR_DENIED || is_judged_later(method))) {
        error =
            refuse_for_now("this server has restarted, and its access rules may be outdated", text);
    } else if (error == 0 && note != NULL && (rules->roles.enabled || auth->audit_always)) {
        *note = note_create(auth, method, &who, caller->peer, request);
    }
    rules_unref(rules);
    return error;
}

static uint64_t guard_account(void *context, const char *name, const struct rpc_caller *caller)
{
    enum method_for whom = request_method_find(name)->whom;
    /* Without authorization, only the method shows that the caller is a server. */
    if ((whom == METHOD_FOR_NODE || whom == METHOD_FOR_STAFF) && auth_is_server(context, caller)) {
        auth_admit_server_connection(caller);
        return ACCOUNT_CLUSTER;
    }
    uint64_t account = auth_account(context, caller);
    /* Gateways and applications may use a server's certificate. Their data needs a limit too. */
    bool is_data = whom == METHOD_FOR_KEYS || is_key_value_call(name);
    return account == ACCOUNT_CLUSTER && is_data ? account_of_user(BYTES_EMPTY) : account;
}

static bool guard_accepts_server(void *context, const struct rpc_caller *server)
{
    struct rules *rules = rules_ref(context);
    bool valid = auth__certificate_fault(rules, server) == NULL;
    rules_unref(rules);
    return valid;
}

struct rpc_guard *auth_guard(struct auth *auth)
{
    return &auth->guard;
}

struct vouchers *auth_vouchers(struct auth *auth)
{
    return auth->vouchers;
}

bool auth_audits_writes(const struct auth *auth)
{
    return auth != NULL && auth->audit != NULL && auth->audit_writes;
}

bool auth_still_admits(struct auth *auth, const char *method, const struct rpc_caller *caller)
{
    if (auth == NULL || !auth_is_on(&auth->guard)) {
        return true;
    }
    struct rules *rules = rules_ref(auth);
    struct who who;
    struct bytes key;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    identify(rules, caller, &who);
    int error = judge(rules, &who, request_method_find(method), BYTES_EMPTY, &key, text);
    rules_unref(rules);
    return error == 0;
}

/* ---- blocks ---- */

static bool only_counts(const struct rules *rules, const struct who *who, const struct op *op)
{
    return op->kind == OP_TTL && bytes_equal(op->key, bytes_of_string(ACCESS_RATE_KEY)) &&
           who->user != NULL && has_right(rules, who, METHOD_FOR_USER);
}

/* Each user of a Redis database must know which keyspace events its commands have to report, and
 * whether an import forbids its writes. */
static bool reads_redis_setting(const struct rules *rules, const struct who *who,
                                const struct op *op)
{
    struct bytes database = redis_setting_database(op->key);
    struct bytes scope = database.size > 0 ? database : redis_guard_prefix(op->key);
    return op->kind == OP_GET && scope.size > 0 &&
           (roles_may_use_part(&rules->roles, who->user, scope) ||
            roles_may_key(&rules->roles, who->user, RIGHT_WRITE, scope));
}

uint32_t auth_judge_block(struct auth *auth, const struct rpc_caller *caller, struct bytes block,
                          bool *refused, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct rules *rules = rules_ref(auth);
    uint32_t count = 0;
    struct block_reader reader;
    struct op op;
    text[0] = '\0';
    if (is_restricted(rules, caller) && block_open(block, &reader) == 0) {
        struct who who;
        identify(rules, caller, &who);
        for (uint32_t i = 0; block_next(&reader, &op) == 0; i++) {
            char why[RPC_ERROR_TEXT_BYTES_MAX];
            struct judgement judgement = {.rules = rules, .who = &who, .text = why};
            int error = request_op_claims(&op, judge_claim, &judgement);
            /* What is no transaction is refused where it is applied, and changes nothing. */
            refused[i] = error == 0 && judgement.refused && !only_counts(rules, &who, &op) &&
                         !reads_redis_setting(rules, &who, &op);
            if (refused[i]) {
                count++;
                audit_refusal(auth, &who, caller, METHOD_KV_BATCH, why, judgement.key);
                if (count == 1) {
                    snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, "%s", why);
                }
            }
        }
    }
    rules_unref(rules);
    return count;
}

int auth_judge_read(struct auth *auth, const struct rpc_caller *caller, const char *method,
                    const struct roles_range *range, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct rules *rules = rules_ref(auth);
    struct who who;
    struct judgement judgement = {.rules = rules, .who = &who, .text = text};
    if (is_restricted(rules, caller)) {
        identify(rules, caller, &who);
        (void)judge_claim(&judgement, &(struct claim){.right = RIGHT_READ, .range = *range});
        if (judgement.refused) {
            audit_refusal(auth, &who, caller, method, text, judgement.key);
        }
    }
    rules_unref(rules);
    return judgement.refused ? ERR_DENIED : 0;
}

static bool may_read(struct auth *auth, const struct rpc_caller *caller, struct bytes key,
                     bool is_key)
{
    struct rules *rules = rules_ref(auth);
    bool may = !is_restricted(rules, caller);
    if (!may) {
        const struct claim claim = {.right = RIGHT_READ, .is_key = is_key, .range.prefix = key};
        char why[RPC_ERROR_TEXT_BYTES_MAX];
        struct who who;
        identify(rules, caller, &who);
        may = roles_may_range(&rules->roles, who.user, RIGHT_READ, &claim.range) &&
              job_access_permits(&rules->roles, who.user, &claim, why, sizeof(why));
    }
    rules_unref(rules);
    return may;
}

bool auth_may_read_key(struct auth *auth, const struct rpc_caller *caller, struct bytes key)
{
    return may_read(auth, caller, key, true);
}

bool auth_reads_prefix(struct auth *auth, const struct rpc_caller *caller, struct bytes prefix)
{
    return auth == NULL || may_read(auth, caller, prefix, false);
}

bool auth_may_use_part(struct auth *auth, const struct rpc_caller *caller, struct bytes prefix)
{
    struct rules *rules = rules_ref(auth);
    struct who who;
    identify(rules, caller, &who);
    bool may = roles_may_use_part(&rules->roles, who.user, prefix);
    rules_unref(rules);
    return may;
}

static bool judge_as_write(void *context, const struct claim *claim)
{
    struct judgement *judgement = context;
    judgement->refused = !may_access(judgement->rules, judgement->who, RIGHT_WRITE, &claim->range);
    return !judgement->refused;
}

bool auth_may_write_all(struct auth *auth, const struct rpc_caller *caller, const struct op *op)
{
    struct rules *rules = rules_ref(auth);
    bool may = true;
    if (rules->roles.enabled) {
        struct who who;
        identify(rules, caller, &who);
        struct judgement judgement = {.rules = rules, .who = &who};
        may = request_op_claims(op, judge_as_write, &judgement) == 0 && !judgement.refused;
    }
    rules_unref(rules);
    return may;
}

bool auth_reads_all(struct auth *auth, const struct rpc_caller *caller)
{
    if (auth == NULL) {
        return true;
    }
    struct rules *rules = rules_ref(auth);
    bool may = true;
    if (rules->roles.enabled) {
        struct who who;
        identify(rules, caller, &who);
        may = roles_may_range(&rules->roles, who.user, RIGHT_READ, &(struct roles_range){0});
    }
    rules_unref(rules);
    return may;
}

void auth_block_answered(struct auth *auth, const struct rpc_caller *caller, struct bytes block,
                         struct bytes results)
{
    struct block_reader reader;
    struct reader answers;
    struct op op;
    struct op_result result;
    uint32_t count = 0;
    if (auth->audit == NULL || !auth->audit_writes || block_open(block, &reader) != 0 ||
        results_open(results, &answers, &count) != 0) {
        return;
    }
    struct rules *rules = rules_ref(auth);
    struct who who;
    identify(rules, caller, &who);
    struct buf written = {0};
    bool audits = rules->roles.enabled || auth->audit_always;
    while (audits && block_next(&reader, &op) == 0 && !op_reads(op.kind) &&
           results_next(&answers, op.kind, &result) == 0) {
        if (result.error != ERR_DENIED) { /* that was said */
            const struct audit_event event = {.event = "write",
                                              .user = who.name,
                                              .peer = caller->peer,
                                              .method = METHOD_KV_BATCH,
                                              .key = op.key,
                                              .error = result.error};
            buf_clear(&written);
            bool readable = request_op_claims(&op, take_written_key, &written) == 0;
            audit_keys(auth, &event, readable ? buf_view(&written) : BYTES_EMPTY);
        }
    }
    buf_deinit(&written);
    rules_unref(rules);
}

/* ---- life ---- */

int auth_create(const struct auth_options *options, struct auth **out, char *why, size_t why_size)
{
    struct auth *auth = mem_calloc(1, sizeof(*auth));
    auth->vfs = options->vfs;
    auth->clock = options->clock != NULL ? options->clock : clock_system();
    auth->uses_tls = options->uses_tls;
    auth->is_controller = options->is_controller;
    auth->group_id = options->group_id;
    auth->guard.accepts_server = guard_accepts_server;
    auth->audit_always = options->audit_log != NULL;
    auth->audit_writes = options->audit_writes;
    auth->guard.admit = guard_admit;
    auth->guard.account = guard_account;
    auth->guard.answered = guard_answered;
    auth->guard.context = auth;
    pthread_mutex_init(&auth->save_mutex, NULL);
    pthread_mutex_init(&auth->take_mutex, NULL);
    pthread_mutex_init(&auth->mutex, NULL);
    snprintf(auth->dir, sizeof(auth->dir), "%s", options->dir);
    int error = audit_open(options->audit_log, &auth->audit, why, why_size);
    if (error != 0) {
        auth_destroy(auth);
        return error;
    }
    auth->vouchers = vouchers_load(auth->vfs, auth->dir, auth->clock);
    auth__load(auth);
    *out = auth;
    return 0;
}

void auth_destroy(struct auth *auth)
{
    if (auth == NULL) {
        return;
    }
    if (auth->rules != NULL) {
        rules_unref(auth->rules);
    }
    if (auth->spare != NULL) {
        rules_unref(auth->spare);
    }
    roles_history_clear(&auth->history);
    roles_deinit(&auth->offered);
    for (size_t i = 0; i < AUTH_SOURCES; i++) {
        servers_deinit(&auth->known[i]);
    }
    servers_deinit(&auth->former_members);
    vouchers_destroy(auth->vouchers);
    audit_close(auth->audit);
    pthread_mutex_destroy(&auth->save_mutex);
    pthread_mutex_destroy(&auth->take_mutex);
    pthread_mutex_destroy(&auth->mutex);
    free(auth->trusted_names);
    free(auth);
}
