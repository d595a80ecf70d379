/* Who may do what: users, roles and rights, as the controllers keep them and every server knows
 * them.
 *
 *   user   a name, which is that of a certificate or of a token, and the roles that it has
 *   role   a name, and permissions: rights, and the prefix of the keys for which they hold
 *
 * Two roles are always there and never change: `admin` has every right but that of servers, and
 * `node` has that one. All others are made by an administrator. What no role permits is refused.
 *
 * A state is changed by struct roles_change alone, each of which raises `version`. Pure; not
 * thread-safe. */
#ifndef PROTO_ROLES_H
#define PROTO_ROLES_H

#include "base/bytes.h"
#include "base/error.h"
#include "cluster/policy/hosts.h"
#include "cluster/policy/quota.h"
#include "cluster/policy/revocations.h"
#include "cluster/policy/token_rotation.h"

/* A set of these is a uint32_t. Their numbers travel and are stored. */
enum right {
    RIGHT_READ = 1,  /* of keys */
    RIGHT_WRITE = 2, /* of keys */
    RIGHT_ADMIN = 4, /* to change the cluster, and to read and write all keys */
    RIGHT_NODE = 8,  /* to speak as a server of the cluster: replication, shards that move */
};
enum { RIGHTS_ALL = RIGHT_READ | RIGHT_WRITE | RIGHT_ADMIN | RIGHT_NODE };

enum {
    ROLES_PREFIX_BYTES_MAX = 256,
    ROLES_USERS_MAX = 16384,
    ROLES_ROLES_MAX = 16384,
    ROLES_USERS_MAX_V0_4 = 4096, /* 0.4.0 cannot decode more */
    ROLES_ROLES_MAX_V0_4 = 1024,
    ROLES_OF_USER_MAX = 32,
    ROLES_PERMISSIONS_MAX = 64, /* of one role */
};

#define ROLES_ADMIN "admin"
#define ROLES_NODE  "node"

struct roles_permission {
    uint32_t rights;
    uint16_t prefix_size; /* 0: all keys */
    uint8_t prefix[ROLES_PREFIX_BYTES_MAX];
};
struct roles_role {
    char name[ROLES_NAME_BYTES_MAX];
    uint32_t permission_count;
    struct roles_permission *permissions;
};
struct roles_user {
    char name[ROLES_NAME_BYTES_MAX];
    bool has_token;
    uint8_t token[ROLES_TOKEN_BYTES]; /* salt, hash */
    uint64_t token_expires_ms;        /* Unix time; 0: never */
    struct token_rotation rotation;
    /* The version before the role `node` was granted; 0 if no hosts were listed then. The role does
     * not apply to a host that left later. */
    uint64_t node_version;
    uint32_t role_count;
    char (*roles)[ROLES_NAME_BYTES_MAX];
};
struct roles {
    /* 0: never changed. Else no lower than the time of the change (Unix, ms), so that
     * controllers which were founded anew do not begin below what groups have heard from the
     * former ones. */
    uint64_t version;
    /* The foundation of the controllers that made the last change (0: not known), and the newest
     * version that these knew of those before them: see roles_follow. */
    uint64_t foundation;
    uint64_t inherited_version;
    uint64_t secret; /* random, drawn when hosts are first listed; 0: none */
    bool enabled; /* else everybody may do everything */
    uint32_t user_count;
    struct roles_user *users; /* by name */
    uint32_t role_count;
    struct roles_role *roles; /* by name, without the two that are always there */
    struct quotas quotas;     /* hold whether or not rights are switched on */
    struct revocations revoked; /* likewise */
    struct hosts hosts;         /* empty until authorization is enabled at NODE_LEVEL_V0_3 */
    size_t entry_bytes;         /* roles_count_entry_bytes, which a local change only adjusts */
};

void roles_init(struct roles *roles);
void roles_deinit(struct roles *roles);

/* ERR_NOT_FOUND, ERR_EXISTS, ERR_INVALID, ERR_TABLE_FULL, ERR_DENIED leave all as it was, with
 * the reason in `why`. Rights are switched on only by somebody who will be an administrator
 * then; and while they are on, no change takes that right from the one who makes it. So there
 * always is one who can change them back. A state that is restored brings its own. */
int roles_change(struct roles *roles, const struct roles_change *change, char *why,
                 size_t why_size) MUST_USE;
/* The same with the limits of 0.4.0, whose controllers must reach the same result. */
int roles_change_v0_4(struct roles *roles, const struct roles_change *change, char *why,
                      size_t why_size) MUST_USE;
bool roles_fit_v0_4(const struct roles *roles);
/* gives *out */
void roles_copy(struct roles *out, const struct roles *roles);

/* Whether `next` is newer than `known`, and was made by controllers that knew it. Those that were
 * founded anew, or recovered from a disk that was behind, did not: what they leave out nobody has
 * taken away. Empty controllers obey any client, so while authorization is on they must also show
 * the secret of `known`, which only servers and administrators can read. */
bool roles_follow(const struct roles *next, const struct roles *known);

/* NULL: there is none. */
const struct roles_user *roles_find_user(const struct roles *roles, const char *name);
const struct roles_role *roles_find_role(const struct roles *roles, const char *name);
/* All that a user may do with some key; 0 for NULL. Those of an administrator include READ and
 * WRITE. */
uint32_t roles_rights(const struct roles *roles, const struct roles_user *user);

/* Whether every key that may be in the range begins with `prefix`. */
bool roles_range_is_within(const struct roles_range *range, struct bytes prefix);
/* The right to one key. */
bool roles_may_key(const struct roles *roles, const struct roles_user *user, enum right right,
                   struct bytes key);
/* To every key that may be in the range; one permission has to hold for all of them. */
bool roles_may_range(const struct roles *roles, const struct roles_user *user, enum right right,
                     const struct roles_range *range);

/* Whether one of the user's permissions has a prefix that starts with this one. */
bool roles_may_use_part(const struct roles *roles, const struct roles_user *user,
                        struct bytes prefix);

/* "read", "write", "admin", "node"; a set as "read and write". Static storage. */
const char *roles_rights_text(uint32_t rights);

/* Appends; equal states give equal bytes:
 *     u8 format = 1, varint version, u8 enabled
 *     varint count x { sized name, sized token (none or ROLES_TOKEN_BYTES),
 *                      varint count x sized role }
 *     varint count x { sized name, varint count x { varint rights, sized prefix } }
 * and where there are quotas, format is 2, and they come last (quotas_encode). With a foundation it
 * is 3: the quotas, also if there are none, then u64 foundation, varint inherited_version. With a
 * token expiry, a revocation or hosts it is 4: as 3, then for each user { varint token_expires_ms,
 * varint node_version }, then revocations_encode, hosts_encode and u64 secret. With a token rotation
 * it is 5: as 4, then token_rotation_encode for each user. */
void roles_encode(const struct roles *roles, struct buf *out);
/* The refusal of a request for the rules without `with_rotations`, whose sender lacks format 5. */
#define ROLES_READER_TOO_OLD                                                                       \
    "this program is too old to read the access rules; upgrade it to 0.4.0 or later"
/* Into an inited state, in the place of what it holds. ERR_CORRUPT leaves it as it was. */
int roles_decode(struct bytes bytes, struct roles *roles) MUST_USE;

#endif
