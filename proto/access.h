/* The parts of roles and quotas that appear in messages: a change request, size limits, and the
 * results of an operation that exceeds a quota. cluster/policy/roles.h and cluster/policy/quota.h have the rules. */
#ifndef PROTO_ACCESS_H
#define PROTO_ACCESS_H

#include "base/bytes.h"
#include "base/error.h"

enum {
    ROLES_NAME_BYTES_MAX = 256, /* including the NUL */
    ROLES_BYTES_MAX = 4 << 20,  /* all users, roles and quotas, encoded */
    ROLES_SALT_BYTES = 16,      /* random */
    ROLES_HASH_BYTES = 32,      /* SHA-256 of the salt and the token */
    ROLES_TOKEN_BYTES = ROLES_SALT_BYTES + ROLES_HASH_BYTES,
    QUOTA_USES_BYTES_MAX = 256 * 1024,
};

/* The keys that begin with `prefix` and sort after `after` and before `before`. An empty field is no bound. */
struct roles_range {
    struct bytes prefix;
    struct bytes after;
    struct bytes before;
};

/* The first byte of encoded roles; roles_encode() describes each format. */
enum roles_format {
    ROLES_FORMAT_FIRST = 1,
    ROLES_FORMAT_QUOTAS = 2,
    ROLES_FORMAT_FOUNDATION = 3,
    ROLES_FORMAT_CREDENTIALS = 4,
    ROLES_FORMAT_ROTATIONS = 5,
    ROLES_FORMAT_NEWEST = ROLES_FORMAT_ROTATIONS,
};

/* Returns the version of encoded roles without decoding the rest; 0 if they are unreadable. */
uint64_t roles_version_of(struct bytes bytes);

/* The numbers are part of the wire format. */
enum roles_change_kind {
    ROLES_ENABLE = 1,
    ROLES_DISABLE = 2,
    ROLES_USER_ADD = 3,    /* user, perhaps with a token */
    ROLES_USER_DELETE = 4, /* user */
    ROLES_USER_TOKEN = 5,  /* user, token; an empty one takes the former away */
    ROLES_USER_GRANT = 6,  /* user, role */
    ROLES_USER_REVOKE = 7, /* user, role */
    ROLES_ROLE_ADD = 8,    /* role */
    ROLES_ROLE_DELETE = 9, /* role; users lose it */
    ROLES_ROLE_GRANT = 10, /* role, rights, prefix */
    ROLES_ROLE_REVOKE = 11,
    ROLES_QUOTA_SET = 12,    /* user or prefix, operations, bytes */
    ROLES_QUOTA_REMOVE = 13, /* user or prefix */
    ROLES_RESTORE = 14,      /* state: replaces everything */
    /* The following need NODE_LEVEL_V0_3. */
    ROLES_USER_TOKEN_TTL = 20,       /* user, token, ttl_ms */
    ROLES_CERTIFICATE_REVOKE = 21,   /* certificate */
    ROLES_CERTIFICATE_UNREVOKE = 22, /* certificate */
    ROLES_SET_HOSTS = 23,            /* hosts; only the leading controller proposes it */
    /* Needs NODE_LEVEL_V0_4. The leader proposes it for a ROLES_USER_ADD with a role or ttl_ms. */
    ROLES_USER_CREATE = 24,
    ROLES_USER_ROTATE = 25, /* user, rotation; needs NODE_LEVEL_V0_4 */
};
enum roles_rotation {
    /* An older leader drops the field. All controllers then refuse the change as unsupported. */
    ROLES_ROTATION_NONE = 0,
    ROLES_ROTATION_BEGIN = 1,  /* token, keep_old_ms, perhaps ttl_ms */
    ROLES_ROTATION_FINISH = 2, /* revokes the old token */
    ROLES_ROTATION_CANCEL = 3, /* revokes the new token */
};
struct roles_change {
    enum roles_change_kind kind;
    char user[ROLES_NAME_BYTES_MAX];
    char role[ROLES_NAME_BYTES_MAX];
    uint32_t rights;
    struct bytes prefix;
    struct bytes token;  /* ROLES_TOKEN_BYTES, or none */
    uint64_t operations; /* of a quota, as quotas_set takes them */
    uint64_t bytes;
    struct bytes state; /* roles_encode's */
    uint64_t ttl_ms;
    enum roles_rotation rotation;
    uint64_t keep_old_ms;
    struct bytes certificate; /* certificate_id_encode's */
    struct bytes hosts;       /* hosts_encode's, set by the controller; empty: unchanged */
    uint64_t secret;          /* random, set with `hosts`: see roles_follow */
    /* The caller, as authenticated by the server that received the request; "" if unknown. */
    char by[ROLES_NAME_BYTES_MAX];
    uint64_t at_ms;      /* when, by the clock of that server */
    uint64_t foundation; /* the instance ID of its group; 0 if unknown */
};

/* An operation that exceeds a rate limit fails with ERR_BUSY, which every client retries. Its version
 * field is this value plus the milliseconds to wait. RESULT_LOCKED is another such version. */
#define RESULT_SLOW_DOWN (1ull << 32)
static inline uint64_t result_slow_down(uint32_t wait_ms)
{
    return RESULT_SLOW_DOWN + wait_ms;
}
/* An operation that would exceed a storage quota fails with ERR_NO_SPACE, which every client treats as
 * not executed. This version tells the client that an early retry is useless. */
#define RESULT_QUOTA_FULL 1ull
/* The same for full disks. With version 0, the shortage may be brief, and the client retries. */
#define RESULT_DISK_FULL 2ull
/* Returns 0 if the result is not a rate limit. */
static inline uint32_t result_wait_ms(int error, uint64_t version)
{
    return error == ERR_BUSY && version > RESULT_SLOW_DOWN &&
                   version <= RESULT_SLOW_DOWN + UINT32_MAX
               ? (uint32_t)(version - RESULT_SLOW_DOWN)
               : 0;
}

/* In a Batch stream, every user may ask for the TTL of this key. A gateway does so to count its own
 * work against the user's rate limit. */
#define ACCESS_RATE_KEY "\377shardkv/rate"

#endif
