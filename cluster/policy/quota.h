/* How much a user, or all keys with a prefix, may take: operations a second and bytes stored. A
 * part of the controllers' users and roles (roles.h), changed and told as these are. What a quota
 * means in a cluster, docs/operations/quotas.md says; shardkv/service/quota/quota.h enforces it. Pure. */
#ifndef PROTO_QUOTA_H
#define PROTO_QUOTA_H

#include "base/bytes.h"
#include "base/codec.h"
#include "base/error.h"
#include "proto/access.h"

enum {
    QUOTA_USER_BYTES_MAX = 256,   /* as a user's name */
    QUOTA_PREFIX_BYTES_MAX = 256, /* as that of a permission */
    QUOTAS_MAX = 256, /* each operation is compared with all of them, so there are not many */
};
/* More is no bound that a server could reach. */
#define QUOTA_OPERATIONS_MAX 10000000ull /* a second */
#define QUOTA_BYTES_MAX      (1ull << 60)
/* Of a change: the bound is taken away. */
#define QUOTA_NONE UINT64_MAX

struct quota {
    char user[QUOTA_USER_BYTES_MAX]; /* "": it is a prefix's */
    uint16_t prefix_size;            /* 0 without a user: all keys */
    uint8_t prefix[QUOTA_PREFIX_BYTES_MAX];
    uint64_t operations; /* a second; 0: no bound */
    uint64_t bytes;      /* of keys and values; 0: no bound */
};
struct quotas {
    uint32_t count;
    struct quota *all; /* by user, then prefix */
};

void quotas_deinit(struct quotas *quotas); /* leaves none */
static inline struct bytes quota_prefix(const struct quota *quota)
{
    return bytes_of(quota->prefix, quota->prefix_size);
}
/* The index that the quota has, or would get. */
uint32_t quotas_slot(const struct quotas *quotas, const char *user, struct bytes prefix);
/* NULL: there is none. `user` "": that of the prefix. */
struct quota *quotas_find(const struct quotas *quotas, const char *user, struct bytes prefix);
/* Sets both bounds: 0 leaves one as it is, QUOTA_NONE takes it away. ERR_INVALID, ERR_TOO_LARGE,
 * ERR_TABLE_FULL with `why` change nothing. */
int quotas_set(struct quotas *quotas, const char *user, struct bytes prefix, uint64_t operations,
               uint64_t bytes, char *why, size_t why_size) MUST_USE;
/* False: there was none. */
bool quotas_remove(struct quotas *quotas, const char *user, struct bytes prefix);

/* Appends varint count x { sized user, sized prefix, varint operations, varint bytes }. */
void quotas_encode(const struct quotas *quotas, struct buf *out);
/* Into the place of what `quotas` held. False: that was none, and it holds nothing. */
bool quotas_decode(struct reader *reader, struct quotas *quotas) MUST_USE;

/* "user 'shop'", "prefix 'orders/'" or "all keys", printable and cut to fit. */
enum { QUOTA_NAME_TEXT_BYTES = 112 };
void quota_name(const struct quota *quota, char out[QUOTA_NAME_TEXT_BYTES]);

/* What one group's leader, or all of them together, see of a quota. */
struct quota_use {
    struct quota of;     /* `operations` and `bytes` are the bounds */
    uint64_t asked;      /* operations a second, with those refused */
    uint64_t done;       /* the same without them */
    uint64_t bytes;      /* stored, as last counted */
    uint64_t counted_ms; /* how long ago; of several groups the longest */
    bool is_counted;     /* else `bytes` says nothing yet */

    /* Only with has_allowances; see shardkv/service/quota/allowance.h. */
    uint64_t used_bytes;   /* at least what is stored now */
    uint64_t left_bytes;   /* of the allowance */
    uint64_t needed_bytes; /* by the smallest write that waits; 0: none does */
    uint64_t grant_bytes;  /* in a report: requested. In the answer: granted to its group */
    bool is_new_leader;    /* no earlier report of this leader has been answered */
    bool is_moving;        /* a shard has left, and not all groups have counted since */
};
struct quota_uses {
    uint32_t count;
    struct quota_use *all; /* by user, then prefix */
    bool has_allowances;   /* servers send them from NODE_LEVEL_V0_5 */
};
void quota_uses_deinit(struct quota_uses *uses); /* leaves none */
/* Adds what `more` says to what `sum` has; what is not there yet is put there. */
void quota_uses_add(struct quota_uses *sum, const struct quota_uses *more);
const struct quota_use *quota_uses_find(const struct quota_uses *uses, const char *user,
                                        struct bytes prefix); /* NULL: there is none */
/* Appends u8 format = 1, varint count x { as of quotas_encode, varint asked, done, bytes,
 * counted_ms, u8 is_counted }. With allowances the format is 2, and each use continues with varint
 * used_bytes, left_bytes, needed_bytes, grant_bytes, u8 is_new_leader, is_moving. */
void quota_uses_encode(const struct quota_uses *uses, struct buf *out);
/* Into an empty one. ERR_CORRUPT leaves it so. No bytes at all are no uses. */
int quota_uses_decode(struct bytes bytes, struct quota_uses *out) MUST_USE;

#endif
