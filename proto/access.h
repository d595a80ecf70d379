/* The parts of roles and quotas that appear in messages: size limits, and the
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
