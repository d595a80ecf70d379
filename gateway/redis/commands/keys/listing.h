/* Lists the keys of a database, a page at a time.
 *
 * A listing includes the transaction's own changes, but is not a snapshot, and the commit does not
 * depend on it. It returns each key at most once, and every key that exists throughout. */
#ifndef REDIS_COMMANDS_KEYS_LISTING_H
#define REDIS_COMMANDS_KEYS_LISTING_H

#include "gateway/redis/storage/tx.h"

enum { KEY_LISTING_ROWS_MAX = 10000 };

/* The smallest Redis key that the next page may contain. Zeroed, it is the beginning. */
struct key_position {
    size_t size;
    uint8_t key[SKV_KEY_BYTES_MAX];
};

struct listed_key {
    struct bytes key;
    enum object_type type; /* only valid with `with_types` */
    bool has_auxiliary_rows;
    bool has_ttl; /* its row */
    bool must_read;
    bool absent;
};

struct key_listing {
    uint32_t db;
    struct bytes pattern;
    bool with_types;
    bool
        with_overdue; /* may list keys after their deadline, which saves reading those with a long TTL */
    struct key_position position;
    bool finished;

    struct listed_key *keys; /* the current page, which may be empty before the end */
    size_t count;
    size_t scratch_mark;
};

/* Reads the next page from about `row_count` rows. False: the previous page was the last. A page is
 * scratch memory; the next call frees it, and all scratch memory that was allocated after it. */
bool key_listing_next(struct tx *tx, struct key_listing *listing, size_t row_count);

#endif
