/* The in-memory index from which a replica counts Redis keys (docs/internals/redis-key-counts.md). It
 * is derived from the rows, and exists only for databases that clients ask about. Nothing replicated
 * depends on it. Hold the apply lock; pointers are valid until it is released. */
#ifndef SHARDKV_MACHINE_COUNT_KEY_INDEX_H
#define SHARDKV_MACHINE_COUNT_KEY_INDEX_H

#include "base/containers/array.h"
#include "shardkv/machine/count/key_set.h"
#include "shardkv/machine/overlay.h"

enum {
    KEY_INDEX_PREFIXES_MAX = 64,
    KEY_INDEX_ACCOUNT_PREFIXES_MAX = 8,
    KEY_INDEX_UNUSED_MS = 10 * 60 * 1000,
    KEY_INDEX_RETRY_MS = 10 * 60 * 1000, /* for a database of which not even a sample fits */
};

/* One database in one shard. Each sampled head that has changed during the build is in one of the sets. */
struct indexed_shard {
    struct key_set keys;
    struct key_set deleted; /* only during the build */
    struct buf cursor;      /* the build continues after this row */
    uint64_t build_step;    /* unique for each cursor; 0: the build is complete */
};

struct indexed_database {
    uint64_t position;                    /* starts at random, and grows with each write */
    ARRAY(struct indexed_shard *) shards; /* NULL: its build has not begun */
    size_t bytes;
    uint64_t next_warning_ms;
    uint64_t used_ms;
    uint64_t retry_ms; /* it has no shards before this log time */
};

struct indexed_prefix {
    struct buf prefix;
    uint64_t account; /* that asked first */
    uint64_t used_ms;
    struct indexed_database databases[REDIS_DATABASES];
};

struct key_index { /* the owner sets `seed`, and zeroes the rest */
    uint64_t seed;
    ARRAY(struct indexed_prefix *) prefixes;
    size_t bytes;
    size_t bytes_max;
    uint64_t last_build_step;
    uint64_t now_ms;
    uint64_t next_expiry_ms;
    uint64_t arrival_ms;        /* no served shard arrived after this log time; 0: unknown */
    struct indexed_shard empty; /* stands for each complete shard that has had no key */
};

/* ---- for the state machine ---- */

void key_index_clear(struct key_index *index);
/* `has_expired`: the row was deleted because of its TTL. */
void key_index_note(struct key_index *index, const struct overlay_row *row, bool has_expired);
/* The shard has arrived or left, or its rows have changed without key_index_note. */
void key_index_reset_shard(struct key_index *index, uint32_t shard);
/* Sets the log time, and drops what clients no longer use. */
void key_index_advance(struct key_index *index, uint64_t now_ms);

/* ---- for a count ---- */

struct key_index_user {
    uint64_t account;
    uint64_t random;
};
/* Finds or adds it. NULL: there are too many. */
struct indexed_prefix *key_index_use(struct key_index *index, struct bytes prefix,
                                     struct key_index_user user);
/* Any thread. */
uint64_t key_index_hash(const struct key_index *index, struct bytes row_key);
/* Drops a shard's sample if it has become too small, or if all its keys would now fit. */
void key_index_review_sample(struct key_index *index, struct indexed_database *database,
                             uint32_t number);
/* Begins its build if necessary. NULL: the database does not fit into memory. This function and the
 * next may drop the shards of any database. */
struct indexed_shard *key_index_shard(struct key_index *index, struct indexed_database *database,
                                      uint32_t shard);

/* The heads that a scan has found after a shard's cursor. */
struct key_index_page {
    uint32_t shard;
    uint64_t build_step;
    ARRAY(struct key_slot) keys;
    struct buf cursor;
    bool is_last;
};
/* Ignores the page if the build has restarted or advanced meanwhile. */
void key_index_add_page(struct key_index *index, struct indexed_database *database,
                        const struct key_index_page *page);

#endif
