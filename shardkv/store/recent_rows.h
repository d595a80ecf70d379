/* Rows that were written lately, in memory: a hash table over an arena. It takes puts and deletes
 * while it is open. Once closed it never changes, and any thread that holds a reference may read
 * it.
 *
 * A value that was found stays readable for as long as its reader holds a reference, also after the
 * lock is released under which it was found, and after the row is written again. Old bytes are
 * overwritten only while the writer's reference is the only one. */
#ifndef SHARDKV_STORE_RECENT_ROWS_H
#define SHARDKV_STORE_RECENT_ROWS_H

#include "shardkv/store/store.h"

struct recent_rows;

/* Has places for `expected` rows from the beginning; there may be more. gives: one reference */
struct recent_rows *recent_rows_create(size_t expected);
struct recent_rows *recent_rows_ref(struct recent_rows *rows);
void recent_rows_unref(struct recent_rows *rows); /* takes; NULL is fine */

/* Sets the row of `key`; copies both. One thread at a time, and no reader meanwhile. */
void recent_rows_put(struct recent_rows *rows, struct bytes key, struct bytes value);
/* The same, but *value stays where it is in memory. takes what it holds */
void recent_rows_give(struct recent_rows *rows, struct bytes key, struct buf *value);
void recent_rows_delete(struct recent_rows *rows, struct bytes key);

/* Up to STORE_EXPECTED_MAX keys that will be written or looked for next: if the table is large,
 * fetches their rows into the processor's cache. */
void recent_rows_expect(const struct recent_rows *rows, const struct bytes *keys, size_t count);

/* A new table with the values and deletes of the keys that have these prefixes. NULL if there are
 * so many that the writer would notice the delay. gives */
struct recent_rows *recent_rows_copy(struct recent_rows *rows,
                                     const struct store_prefixes *prefixes);

size_t recent_rows_count(const struct recent_rows *rows);
/* In the order of their first writes. Valid as long as a row of recent_rows_find. */
const struct store_row *recent_rows_at(const struct recent_rows *rows, size_t index);
/* All that it holds, but for the order of rows (below), which is 16 bytes for each. */
size_t recent_rows_bytes(const struct recent_rows *rows);
/* Of that, values from STORE_LARGE_VALUE_BYTES on. */
size_t recent_rows_large_bytes(const struct recent_rows *rows);
/* NULL: there is neither a value nor a delete of `key` here. The row is good until the next put or
 * delete. */
const struct store_row *recent_rows_find(const struct recent_rows *rows, struct bytes key);

struct store_row_list {
    struct store_row *rows;
    size_t count;
    size_t capacity;
    size_t unordered; /* so many are in no order; those behind them are by ascending key */
};
/* Into an empty `out`: the rows with keys in [from, to), `to` empty: to the end. */
void recent_rows_gather(struct recent_rows *rows, struct bytes from, struct bytes to,
                        struct store_row_list *out);
void store_row_list_deinit(struct store_row_list *list);

/* Whoever reads the many rows of a shard a piece at a time has them put into order first, so that
 * gathering a piece costs no more than its own rows. It takes two steps, as the writer should not
 * wait for the sorting. The first is for whoever may read the table. If it has made out->keys, the second must
 * follow, on any thread with a reference; NULL: not worth it, or somebody else is at it. */
struct row_ordering {
    struct row_key *keys;
    uint32_t count;
    uint32_t chain, first;
};
void recent_rows_order_begin(struct recent_rows *rows, struct bytes from, struct bytes to,
                             struct row_ordering *out);
void recent_rows_order_end(struct recent_rows *rows, struct row_ordering *ordering); /* takes */
/* Where a piece should end (`backward`: begin) that has about `count` of the rows in [from, to): a
 * key that lives as long as `rows`. False: there are hardly more, or they are in no order. Any
 * thread with a reference. */
struct row_cut {
    size_t count;
    bool backward;
};
bool recent_rows_cut(struct recent_rows *rows, struct bytes from, struct bytes to,
                     struct row_cut cut, struct bytes *key) MUST_USE;

/* All rows by ascending key; they live as long as `rows`. gives: free(). */
const struct store_row **recent_rows_sorted(const struct recent_rows *rows);

#endif
