/* Who may call what, in one server process. It knows the controllers' users and roles
 * (cluster/policy/roles.h) and the table of methods (proto/methods.h), and stands before every handler
 * (rpc_guard). Without TLS, authorization and an audit log, it is not asked.
 *
 * Who calls is found out so:
 *   a token    its user, whatever the certificate says; one that is not valid is nobody's
 *   else       the user named as the certificate's common name, or as the first of its alternative
 *              names that has one
 * and besides, who comes without a token and with a server's certificate is a server
 * (server/auth/servers.h). A call that a server forwards counts as its client's (server/auth/forwarded.h).
 *
 * The last rules that were heard lie in the data directory, so that a server which starts
 * without the controllers goes on by them. A server with TLS that finds no valid rules there refuses
 * calls until its group (server/auth/rules_exchange.h) or the controllers (auth_confirm) supply them.
 *
 * Thread-safe. What is asked does not block; auth_take_roles and auth_save write files. */
#ifndef AUTH_AUTH_H
#define AUTH_AUTH_H

#include "server/auth/token.h"
#include "server/auth/vouchers.h"
#include "base/clock.h"
#include "base/vfs/vfs.h"
#include "cluster/policy/roles.h"
#include "proto/config.h"
#include "base/rpc/rpc.h"

struct auth;

struct auth_options {
    const struct vfs *vfs;
    const char *dir; /* the data directory */
    /* The audit log: NULL: standard error, and only while rights are switched on; "-": standard
     * error; or a file. */
    const char *audit_log;
    bool audit_writes; /* of keys, too */
    bool uses_tls;
    bool is_controller;
    uint64_t group_id;
    const struct clock *clock; /* NULL: the system's */
};
/* gives *out. An error of opening the audit log, with `why`. */
int auth_create(const struct auth_options *options, struct auth **out, char *why,
                size_t why_size) MUST_USE;
/* After the server is gone. NULL is fine. */
void auth_destroy(struct auth *auth);
struct rpc_guard *auth_guard(struct auth *auth);
struct vouchers *auth_vouchers(struct auth *auth);

/* What the controllers say, as roles_encode writes it, or as a list of updates (proto/roles/wire.h)
 * that continues the earlier calls. Rules that do not follow those that are known (roles_follow)
 * change nothing. */
void auth_take_roles(struct auth *auth, struct bytes roles);
/* The version that is enforced, and that a restart does not fall behind. 0: none are known. */
uint64_t auth_roles_version(struct auth *auth);

/* Why the rules taken so far, possibly none, may be complete. */
enum auth_evidence {
    AUTH_OWN_CONTROLLERS, /* the group's controllers have sent all that they have */
    /* Re-created controllers have. They may have lost the rules, so this counts only if they enable
     * authorization or the disk had rules of its own. */
    AUTH_NEW_CONTROLLERS,
    AUTH_OLD_RELEASE, /* wrote this disk, so a missing file means that there are no rules */
};
/* Starts serving calls, if the evidence is enough. Confirmed rules stay confirmed. */
void auth_confirm(struct auth *auth, enum auth_evidence evidence);
bool auth_is_confirmed(struct auth *auth);
/* While this controller has neither groups nor authorization, it admits only known servers and
 * certificates with one of these comma-separated names. Call it once, before serving. Copies. */
void auth_trust_only(struct auth *auth, const char *names);
/* Rules from a disk may lack users and permissions that were added while it was off, or that it lost
 * in a revert. Until `deadline_ns`, the guard returns ERR_SHUTDOWN instead of denying a client. A frame
 * from the group ends this, and so does a call with 0. */
void auth_defer_denials(struct auth *auth, uint64_t deadline_ns);
/* Stores rules that are not stored yet. Call it before the replica starts, and then regularly. */
void auth_save(struct auth *auth);
/* Closes the streams whose callers have lost access. Call it regularly, from one thread. True: the
 * rules changed or a credential expired, so watches must be authorized again. */
bool auth_review_streams(struct auth *auth, struct rpc_server *server);

/* Calls `read` with what is known now, which does not change meanwhile. */
void auth_read_roles(struct auth *auth, void (*read)(void *context, const struct roles *roles),
                     void *context);
/* 0: there are no quotas. Any other number stands for the present roles and quotas. Lives as long as
 * `auth`. */
const _Atomic uint32_t *auth_quotas_number(struct auth *auth);

/* Where addresses of servers are known from; each replaces what it said before. */
enum auth_source {
    AUTH_FROM_PEERS,       /* as the process was started with them .. */
    AUTH_FROM_CONTROLLERS, /* .. and these */
    AUTH_FROM_MEMBERS,     /* of the own group */
    AUTH_FROM_CONFIG,
    AUTH_FROM_JOIN, /* --join of a controller's node */
    AUTH_FROM_NODE, /* the controllers that this controller's node knows; counts until it joins */
    AUTH_SOURCES,
};
/* Whether `host` runs a server of the cluster. True while authorization is off. */
bool auth_knows_host(struct auth *auth, const char *host);
/* Does not wait for a disk. */
void auth_know_servers(struct auth *auth, enum auth_source source, const char *const *addresses,
                       size_t count);
/* All servers of all groups in it. */
void auth_know_config(struct auth *auth, const struct config *config);

/* The user who calls, "" if it is none, though rights may be switched off. `auth` may be NULL. */
void auth_user_of(struct auth *auth, const struct rpc_caller *caller,
                  char out[ROLES_NAME_BYTES_MAX]);
/* The credentials with which a server forwards a caller's calls (server/auth/forwarded.h). */
struct auth_identity {
    char user[ROLES_NAME_BYTES_MAX]; /* "": none */
    char token[TOKEN_TEXT_BYTES_MAX];
    struct buf forwarded;
};
/* The identity is anonymous without valid credentials, and if `auth` or `caller` is NULL. */
void auth_identity_init(struct auth_identity *identity, struct auth *auth,
                        const struct rpc_caller *caller);
void auth_identity_deinit(struct auth_identity *identity);
/* Whether the text of an ERR_DENIED reports bad credentials rather than a missing permission. */
bool auth_denial_is_unauthenticated(const char *text);
/* Whether it refuses the server that forwarded the call, rather than the caller. */
bool auth_denial_is_of_forwarder(const char *text);
/* The audit log is to name each key that is written. False for NULL. */
bool auth_audits_writes(const struct auth *auth);
/* Whether one who was let in to a method may still go on with it: for streams on which only the
 * server speaks. True for NULL. */
bool auth_still_admits(struct auth *auth, const char *method, const struct rpc_caller *caller);
/* Whether he may know the users and their tokens' hashes: servers may, and everybody while
 * rights are switched off. */
bool auth_is_server(struct auth *auth, const struct rpc_caller *caller);

/* Operations of a stream, which the guard lets pass. One look while nobody has to be asked. */
static inline bool auth_is_on(const struct rpc_guard *guard)
{
    return guard != NULL && guard->rules != 0;
}
/* Sets refused[i] for each operation of a block (proto/command.h) that the caller has no right
 * to, and returns how many these are. `refused` has room for BLOCK_OPERATIONS_MAX; `text` says
 * why of the first. */
uint32_t auth_judge_block(struct auth *auth, const struct rpc_caller *caller, struct bytes block,
                          bool *refused, char text[RPC_ERROR_TEXT_BYTES_MAX]);
/* The same for keys that are read on another stream: 0, or ERR_DENIED with `text`. */
int auth_judge_read(struct auth *auth, const struct rpc_caller *caller, const char *method,
                    const struct roles_range *range, char text[RPC_ERROR_TEXT_BYTES_MAX]) MUST_USE;
/* Whether the caller may read every key with this prefix. Logs nothing. True for NULL. */
bool auth_reads_prefix(struct auth *auth, const struct rpc_caller *caller, struct bytes prefix);
bool auth_reads_all(struct auth *auth, const struct rpc_caller *caller);
/* Whether the caller is a server or an administrator, or authorization is off. */
bool auth_is_staff(struct auth *auth, const struct rpc_caller *caller);
/* For filtered watches; neither logs anything. The second is roles_may_use_part. */
bool auth_may_read_key(struct auth *auth, const struct rpc_caller *caller, struct bytes key);
bool auth_may_use_part(struct auth *auth, const struct rpc_caller *caller, struct bytes prefix);
/* Whether the caller may write every key that `op` reads or writes. Logs nothing. */
struct op;
bool auth_may_write_all(struct auth *auth, const struct rpc_caller *caller, const struct op *op);
/* Tells the audit log what became of a block's writes, if it wants to know. `results`:
 * proto/command.h. */
void auth_block_answered(struct auth *auth, const struct rpc_caller *caller, struct bytes block,
                         struct bytes results);

/* The account (base/limits/budget.h) of the verified user, also if the call is forwarded. A verified
 * server has ACCOUNT_CLUSTER, and any other caller that of its address. Both arguments may be NULL. */
uint64_t auth_account(struct auth *auth, const struct rpc_caller *caller);

#endif
