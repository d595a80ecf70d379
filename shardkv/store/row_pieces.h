/* What the store below a write buffer has in some ranges of keys, in memory and in order: all rows
 * of each range. Whoever reads a hundred rows gets them from here at a few microseconds. In RocksDB
 * such a read goes to every table that has keys there, and over each older word on every row: after
 * many writes that is a thousand rows for a hundred.
 *
 * It never has other rows than the store below, as long as its owner calls row_pieces_written for
 * rows that were written to that store before they disappear from the write buffer above it.
 *
 * Threads: any, at once. */
#ifndef SHARDKV_STORE_ROW_PIECES_H
#define SHARDKV_STORE_ROW_PIECES_H

#include "shardkv/store/recent_rows.h"

enum { ROW_PIECES_ROWS_MAX = 256 }; /* who wants more at once reads the store below */

struct row_pieces;
struct row_piece;

/* `bytes_max` bounds all of it; those that nobody reads make room for others. gives */
struct row_pieces *row_pieces_create(uint64_t bytes_max);
void row_pieces_destroy(struct row_pieces *pieces); /* NULL is fine */
/* Changes `bytes_max`, and evicts what exceeds it. */
void row_pieces_set_limit(struct row_pieces *pieces, uint64_t bytes_max);
uint64_t row_pieces_bytes(struct row_pieces *pieces);

/* `shorten` of store.h, for what is below and a reader who goes no further than `end`, which may lie in
 * *bound: reads from below the first `piece->rows` rows (`backward`: the last), unless they are here.
 * False, too, when they are not to be kept, as they are many or large, or have just been written.
 * A full cache also declines most readers with a `read_ahead_end`. */
bool row_pieces_shorten(struct row_pieces *pieces, const struct store *below,
                        const struct store_piece *piece, struct bytes end,
                        struct buf *bound) MUST_USE;

struct row_piece_list { /* references, by ascending keys */
    struct row_piece **pieces;
    size_t count;
};
/* True: gives those that have all rows of [from, to), as the store below has them now. */
bool row_pieces_find(struct row_pieces *pieces, struct bytes from, struct bytes to,
                     struct row_piece_list *out) MUST_USE;
/* Into an empty `out`: their rows with keys in [from, to), in order. They live as long as `list`. */
void row_piece_list_gather(const struct row_piece_list *list, struct bytes from, struct bytes to,
                           struct store_row_list *out);
void row_piece_list_deinit(struct row_piece_list *list);

/* These rows, by ascending keys, have just been written to the store below. */
void row_pieces_written(struct row_pieces *pieces, const struct store_row *const *rows,
                        size_t count);
/* The store below was replaced, or has rows that nobody can name. In place of row_pieces_written. */
void row_pieces_clear(struct row_pieces *pieces);

#endif
