/* What a data replica knows about the rows of gateways (docs/internals/key-conventions.md).
 *
 * To the store, keys and values are opaque. A *key convention* answers the few questions for which
 * that is not enough. The table has one convention per gateway, and shardkv/ learns about a gateway's
 * layout only through this header.
 *
 * A convention leaves out what does not apply to it. Its functions are pure, run on any thread, and
 * accept any bytes. Only `reserved` and `marking` are tied to fixed prefixes. The other parts also
 * serve gateways with a prefix of their own, so they may match an application's key.
 *
 * `marking` and KEY_EXPIRED_VALUE_BYTES determine stored bytes. Replicas of all releases must agree on
 * them, so a change needs a feature level. */
#ifndef PROTO_KEYS_KEY_CONVENTIONS_H
#define PROTO_KEYS_KEY_CONVENTIONS_H

#include "proto/keys/gateway_keys.h"

#include <string.h>

/* ---- Counts. A prefix has numbered databases. Each of a gateway's keys has one *head* row in its
 * database, which auxiliary rows may follow. ---- */

enum { KEY_DATABASES = 16 };

/* A *deadline* is the Unix time in ms at which a key expires, from 1 to INT64_MAX, or one of these. */
#define KEY_ABSENT      UINT64_C(0)
#define KEY_UNDECIDED   (UINT64_MAX - 1) /* only a gateway can say whether the key exists */
#define KEY_NO_DEADLINE UINT64_MAX

struct key_counting {
    /* Appends what follows the prefix in all keys of a database. It does not end in 0xff. */
    void (*append_database)(struct buf *prefix, uint32_t db);
    bool (*database_of)(struct bytes after_prefix, uint32_t *db); /* false: not a head's key */
    /* Advances the key of an auxiliary row past all those of its head. Other keys stay unchanged. */
    void (*skip_auxiliary_rows)(struct buf *key);
    uint64_t (*deadline_of)(struct bytes head);
    size_t deadline_bytes; /* deadline_of reads only so much of a value */
};

/* False: `key` is not that of a head under this prefix. */
static inline bool key_counting_find(const struct key_counting *counting, struct bytes prefix,
                                     struct bytes key, uint32_t *db)
{
    return key.size > prefix.size && memcmp(key.data, prefix.data, prefix.size) == 0 &&
           counting->database_of(bytes_of(key.data + prefix.size, key.size - prefix.size), db);
}

/* ---- Forced recovery. A *keyspace* is a prefix with one head row, which gets a mark if the recovery
 * may have lost commits. ---- */

struct key_marking {
    struct key_interval keys; /* of all keyspaces */
    /* The keyspace with which `key` starts; it does not end in 0xff. Empty: there is none. */
    struct bytes (*keyspace_of)(struct bytes key);
    struct bytes head_suffix; /* follows the keyspace in the key of its head */
    /* Appends the value with the mark set. False: it is not a valid head, and `out` is unchanged. */
    bool (*mark)(struct bytes head, struct buf *out);
    /* Whether `stored` has a mark that the writer of `next` has not acted on. */
    bool (*keeps_mark)(struct bytes stored, struct bytes next);
};

/* ---- Watches ---- */

enum { KEY_EXPIRED_VALUE_BYTES = 33 }; /* the change log keeps so much of an expired row's value */

struct filtered_change {
    struct bytes key;
    struct bytes value;
    uint64_t expiry_ms; /* the Unix time at which a written row expires; 0: never */
    bool is_put;
    bool has_expired; /* with neither flag, it is a delete */
};

struct change_filter {
    uint32_t number; /* in WatchKeysRequest.filter; unique, and not 0 */
    bool (*passes)(const struct filtered_change *change);
    bool sends_values; /* of puts and expired rows; otherwise it sends none */
    /* The user needs a permission for only some of the watched keys, and gets only their changes. */
    bool authorizes_each_key;
};

/* ---- The table ---- */

struct key_convention {
    struct bytes prefix; /* of all reserved keys */
    const struct gateway_keys *reserved;
    size_t reserved_count;
    const struct change_filter *filters;
    size_t filter_count;
    const struct key_counting *counting;
    const struct key_marking *marking;
    /* These are described below. A convention has both split functions or neither. */
    struct bytes (*split_key)(struct bytes key);
    struct bytes (*split_bound)(struct bytes start, bool *needs_key);
    bool (*is_polled)(struct bytes key);
};
/* Initializes a static `struct bytes` from a string literal. */
/* clang-format off */
#define KEY_LITERAL(text) {(const uint8_t *)(text), sizeof(text) - 1}
/* clang-format on */

/* Only the handler of a gateway's own RPC refers to a convention by name. */
extern const struct key_convention etcd_key_convention, redis_key_convention;
extern const struct key_convention *const key_conventions[]; /* ends with NULL */

/* The longest prefix of a row's key that a range may take as a bound, without separating rows that
 * belong in one shard. */
struct bytes key_conventions_split_key(struct bytes key);
/* The same for the start of a key. Sets *needs_key if the whole key may give a shorter bound. */
struct bytes key_conventions_split_bound(struct bytes start, bool *needs_key);
/* Whether gateways poll this row with their users' credentials. Rate limits exempt a few such reads. */
bool key_conventions_is_polled(struct bytes key);
/* NULL: no filter has this number. */
const struct change_filter *key_conventions_filter(uint32_t number);
/* NULL: `key` is not that of a keyspace's head. */
const struct key_marking *key_conventions_marking(struct bytes key);

#endif
