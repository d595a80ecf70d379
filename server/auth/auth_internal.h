/* The state that the files of server/auth/ share.
 *
 * A call is authorized with one immutable `struct rules`. A reader takes a reference, and a writer
 * replaces the pointer. `guard.rules` is 0, or a number that changes with each replacement and each
 * time a credential in use expires.
 *
 * A delta (cluster/policy/roles/delta.h) must not cost a copy of all users. So the writer keeps the
 * rules that it has replaced as a *spare*. Once their last reader has left, it applies the deltas that
 * they lack, and publishes them again. */
#ifndef AUTH_AUTH_INTERNAL_H
#define AUTH_AUTH_INTERNAL_H

#include "cluster/policy/roles/delta.h"
#include "server/auth/auth.h"
#include "server/auth/certificate.h"
#include "server/auth/rules_file.h"
#include "server/auth/servers.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

/* Identifies a server's rules. The numbers are those of `struct roles`. */
struct rules_stamp {
    bool confirmed;
    bool provisional;
    bool enabled;
    uint64_t version;
    uint64_t foundation;
    uint64_t inherited_version;
    uint64_t secret_hash;
};

struct rules {
    atomic_uint references;
    struct auth *auth;
    struct roles roles;
    struct rules_stamp stamp; /* of `roles` alone; auth__stamp completes it */
    struct servers servers;
    bool confirmed;     /* see auth_confirm */
    bool has_members;   /* this replica belongs to a group */
    bool awaits_leader; /* a new controller, whose leader may not be in --peers */
    bool is_empty;      /* has neither groups nor authorization */
};

struct auth {
    struct rpc_guard guard;
    _Atomic uint32_t quotas; /* as guard.rules, for auth_quotas_number */
    const struct vfs *vfs;
    const struct clock *clock;
    char dir[VFS_PATH_BYTES_MAX];
    struct audit *audit;
    bool audit_always;
    bool audit_writes;
    bool uses_tls;
    bool is_controller;
    char *trusted_names; /* see auth_trust_only; NULL: not given */
    uint64_t group_id;
    enum rules_file_state loaded;
    struct vouchers *vouchers;
    _Atomic uint64_t next_expiry_ms; /* the earliest among the credentials checked lately */
    _Atomic uint64_t saved_version;
    _Atomic uint64_t defers_until_ns; /* see auth_defer_denials */
    /* The disk had no rules, and no peer has shown the same ones since. */
    atomic_bool provisional;
    uint32_t reviewed_number; /* these four belong to auth_review_streams */
    bool waived_expiry;       /* of nodes, at the last review */
    uint32_t keys_version;
    uint64_t reviewed_ms;

    pthread_mutex_t save_mutex; /* guards the files and the next four; taken before take_mutex */
    struct rules_journal journal;
    bool saved;
    bool invalidated;
    uint64_t save_failed_ns; /* 0: the last save succeeded */

    pthread_mutex_t take_mutex; /* one writer at a time; taken before `mutex` */
    struct servers known[AUTH_SOURCES];
    struct servers former_members; /* every member that this process has seen */
    size_t peer_count;
    bool confirmed;
    uint32_t number;
    struct roles_history history; /* leads to `rules` */
    struct rules *spare;          /* or NULL; `history` leads from it */
    uint64_t spare_ns;            /* when it was replaced */
    /* What the controllers have sent, while the rules in use are others. Their deltas apply to it. */
    bool has_offered;
    struct roles offered;

    pthread_mutex_t mutex; /* guards the pointer */
    struct rules *rules;
};

static inline struct rules *rules_ref(struct auth *auth)
{
    pthread_mutex_lock(&auth->mutex);
    struct rules *rules = auth->rules;
    atomic_fetch_add_explicit(&rules->references, 1, memory_order_relaxed);
    pthread_mutex_unlock(&auth->mutex);
    return rules;
}

static inline void rules_unref(struct rules *rules)
{
    if (atomic_fetch_sub_explicit(&rules->references, 1, memory_order_acq_rel) == 1) {
        roles_deinit(&rules->roles);
        servers_deinit(&rules->servers);
        free(rules);
    }
}

/* rules.c */
void auth__load(struct auth *auth);
struct rules_stamp auth__stamp(const struct rules *rules);
/* Whether a server with the rules `own` must receive the rules `other`. */
bool auth__needs(const struct auth *auth, const struct rules_stamp *own,
                 const struct rules_stamp *other);
/* Takes the confirmed rules of another member, or its deltas. Does not wait for a disk. False: they
 * are unreadable, or do not continue this server's rules. */
bool auth__take_from_peer(struct auth *auth, struct bytes roles);
/* Appends the deltas between two versions. False: they are unknown. */
bool auth__copy_deltas(struct auth *auth, struct roles_span span, struct buf *out);
/* Makes streams and watches authorize their callers again. */
void auth__renumber(struct auth *auth);

/* rules_exchange.c: the request has a stamp, and its sender needs `rules`. */
bool auth__sender_lacks_rules(const struct rules *rules, struct bytes request);

/* validity.c */
#define AUTH_FAULT_FORMER_NODE "is a former node's"
/* If the time is still ahead, auth_review_streams acts on it later. 0 never expires. */
bool auth__has_expired(struct auth *auth, uint64_t expires_ms);
/* NULL, or why the certificate is no longer valid: "is revoked", "has expired". */
const char *auth__certificate_fault(const struct rules *rules, const struct rpc_caller *caller);
/* The same for the certificate of the client whose call is forwarded. */
const char *auth__forwarded_fault(const struct rules *rules, const struct rpc_caller *caller);
/* The certificate has a name that was given to auth_trust_only. */
bool auth__is_trusted(const struct auth *auth, const struct rpc_caller *caller);
/* The certificate names a host that left after the user received the role `node`. */
bool auth__has_left(const struct rules *rules, const struct rpc_caller *caller,
                    const struct roles_user *user);

#endif
