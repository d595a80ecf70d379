/* The member tree, which hashes, sets and sorted sets keep in object_tree.
 *
 *   key     the member's position (7 bytes, big-endian), then its name
 *   value   hash:        as in hash.h
 *           set:         empty
 *           sorted set:  the score, as in zset.h
 *
 * The position is the upper 52 bits of the name's 64-bit XXH3 hash. It is also the scan cursor, which
 * therefore needs no state in the gateway, and is exact in Lua's and JavaScript's numbers.
 *
 * These functions treat a missing key as empty. Returned keys and arrays are scratch memory.
 * Expired hash fields have ranks, but only members_count, member_at and member_find_stored see them. */
#ifndef REDIS_COMMANDS_COLLECTIONS_MEMBERS_H
#define REDIS_COMMANDS_COLLECTIONS_MEMBERS_H

#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/staging.h"

enum {
    /* Up to this size, Redis keeps a hash in insertion order and a set of integers ascending. */
    MEMBERS_ORDERED_MAX = 512,
};

#define ERROR_LIMIT_NEGATIVE "ERR LIMIT can't be negative"
#define ERROR_NO_KEYS        "ERR numkeys should be greater than 0"

/* The views stay valid when the collection changes. */
struct member {
    struct bytes name;
    struct bytes value; /* of a hash field */
    union {
        double score;         /* 1 in a set */
        int64_t expire_at_ms; /* of a hash field; 0: no TTL */
    };
    int64_t order; /* a sort key; initially a hash field's sequence number */
};

struct members {
    struct member *items;
    size_t count;
};

/* ---- keys of the member tree ---- */

uint64_t member_position(struct bytes name);
struct bytes member_key(struct tx *tx, struct bytes name);
/* These two also prefetch the keys. The second takes the arguments first, first + step, ... */
struct bytes *members_keys(struct tx *tx, struct object *object, struct members members);
struct bytes *call_member_keys(struct call *call, struct object *object, size_t first, size_t step);

/* ---- reading ---- */

_Noreturn void members_corrupt(struct tx *tx);
uint64_t members_count(struct object *object);
uint64_t members_live_count(struct tx *tx, struct object *object);
bool member_has_expired(struct object *object, const struct member *member);
struct members members_alloc(struct tx *tx, size_t count);
/* On success, `out->name` points into `key`. */
bool member_find(struct tx *tx, struct object *object, struct bytes key, struct member *out);
bool member_find_stored(struct tx *tx, struct object *object, struct bytes key, struct member *out);
/* These three use ranks in the member tree. */
uint64_t members_before_position(struct object *object, uint64_t position);
struct member member_at(struct tx *tx, struct object *object, uint64_t rank);
struct members members_in_range(struct tx *tx, struct object *object, struct rank_range range);
/* In Redis's order, where it has one. */
struct members members_all(struct tx *tx, struct object *object);
/* Sorts up to MEMBERS_ORDERED_MAX members numerically, if they are all integers. */
void members_sort_integers(struct members members);

/* ---- writing ---- */

/* Stages an entry of a new member tree, and returns the address for its value. */
uint8_t *member_stage(struct staging *members, struct bytes name, size_t value_size);
/* Gives a missing key its type before the first insertion. */
void members_create(struct object *object, enum object_type type);
/* Returns how many of the names existed. Calls object_changed if any did. */
size_t members_remove(struct tx *tx, struct object *object, struct members members);

#endif
