/* The in-memory index from which a replica counts a gateway's keys, as a `struct key_counting` defines
 * them. It is derived from the rows, and exists only for databases that clients ask about. Nothing
 * replicated depends on it. Hold the apply lock; pointers are valid until it is released. */
#ifndef SHARDKV_MACHINE_COUNT_KEY_INDEX_H
#define SHARDKV_MACHINE_COUNT_KEY_INDEX_H

#include "base/containers/array.h"
#include "shardkv/machine/count/key_tally.h"
#include "shardkv/machine/overlay.h"
#include "shardkv/store/store.h"

enum {
    KEY_INDEX_PREFIXES_MAX = 64,
    KEY_INDEX_ACCOUNT_PREFIXES_MAX = 8,
    KEY_INDEX_UNUSED_MS = 10 * 60 * 1000,
    KEY_INDEX_RETRY_MS = 10 * 60 * 1000, /* for a database whose minimal tallies do not fit */
};

/* One database in one shard. A build fills `next`, which then replaces `tally`. */
struct indexed_shard {
    struct key_tally tally;
    struct key_tally next; /* of the heads before the cursor */
    bool is_new;           /* it has no `tally` yet */
    struct buf cursor;
    uint64_t build_step; /* unique for each cursor; 0: the build is complete */
};

struct indexed_database {
    uint64_t position;                    /* starts at random, and grows with each write */
    ARRAY(struct indexed_shard *) shards; /* NULL: its build has not begun */
    size_t bytes;
    uint64_t unix_ms; /* a recent time that has passed: the floor for new tallies */
    uint64_t next_warning_ms;
    uint64_t used_ms;
    uint64_t retry_ms; /* it has no shards before this log time */
};

struct indexed_prefix {
    const struct key_counting *counting;
    struct buf prefix;
    uint64_t account; /* that asked first */
    uint64_t used_ms;
    struct indexed_database databases[KEY_DATABASES];
};

struct key_index { /* the owner sets `seed`, and zeroes the rest */
    uint64_t seed;
    ARRAY(struct indexed_prefix *) prefixes;
    size_t bytes;
    size_t bytes_max;
    struct key_index_page *open_pages;
    bool is_refreshing; /* see kv_count_refresh */
    uint64_t last_build_step;
    uint64_t now_ms;
    uint64_t next_expiry_ms;
    uint64_t arrival_ms;        /* no served shard arrived after this log time; 0: unknown */
    struct indexed_shard empty; /* stands for each complete shard that has had no key */
};

/* ---- for the state machine ---- */

void key_index_clear(struct key_index *index);
/* Advances the position. `has_expired`: the row was deleted because of its TTL. */
void key_index_note(struct key_index *index, const struct overlay_row *row, bool has_expired);
/* Call while the store still has the old row. An error is the store's. */
int key_index_write(struct key_index *index, const struct store *store, uint32_t data_shard,
                    const struct overlay_row *row) MUST_USE;
/* The shard has arrived or left, or its rows have changed without key_index_write. */
void key_index_reset_shard(struct key_index *index, uint32_t shard);
/* Sets the log time, and drops what clients no longer use. */
void key_index_advance(struct key_index *index, uint64_t now_ms);

/* ---- for a count ---- */

struct key_index_user {
    uint64_t account;
    uint64_t random;
};
/* Finds or adds it. NULL: there are too many. */
struct indexed_prefix *key_index_use(struct key_index *index, const struct key_counting *counting,
                                     struct bytes prefix, struct key_index_user user);
/* Any thread. */
uint64_t key_index_hash(const struct key_index *index, struct bytes row_key);
/* The stored head's deadline. An error is the store's. */
int key_index_read_deadline(const struct key_counting *counting, const struct store *store,
                            uint32_t data_shard, struct bytes row_key, uint64_t *out) MUST_USE;
/* Drops a compact tally that has few keys left. Begins to rebuild one that nears its horizon. */
void key_index_review(struct key_index *index, struct indexed_database *database, uint32_t number);
/* Begins its build if necessary. NULL: the database does not fit into memory. This function and
 * key_index_close_page may drop the shards of any database. */
struct indexed_shard *key_index_shard(struct key_index *index, struct indexed_database *database,
                                      uint32_t shard);

/* The heads that a scan has found from a shard's cursor on. */
struct key_index_page {
    uint32_t shard;
    uint32_t db;
    uint64_t build_step; /* 0: the page is void */
    ARRAY(struct key_slot) keys;
    struct buf cursor; /* the page ends before this row */
    bool is_last;
    struct buf journal; /* the writes since the scan's point in time */
    struct key_index_page *next;
};
/* Starts the journal. Until the page is closed, `build_step` and `journal` need the apply lock. */
void key_index_open_page(struct key_index *index, struct key_index_page *page);
/* Adds the page, unless the build has restarted or advanced meanwhile. Frees and zeroes it. */
void key_index_close_page(struct key_index *index, struct key_index_page *page);

#endif
