/* Views and iterators of a write buffer: tables in memory over a store below. */
#ifndef SHARDKV_STORE_WRITE_BUFFER_ITERATOR_H
#define SHARDKV_STORE_WRITE_BUFFER_ITERATOR_H

#include "shardkv/store/row_pieces.h"

enum { WRITE_BUFFER_TABLES_MAX = 17 };

/* References to tables, the newest first. */
struct table_list {
    struct recent_rows *tables[WRITE_BUFFER_TABLES_MAX];
    size_t count;
};
void table_list_add(struct table_list *list, struct recent_rows *table); /* borrows; references */
void table_list_deinit(struct table_list *list);

struct store_view {
    struct store_view *below;
    struct table_list tables;       /* closed ones, and copies */
    struct store_prefixes prefixes; /* of the keys that it shows; none: all keys */
};
/* Whether the view shows every key from `first` up to, but without, `end`. With `end` NULL, whether
 * it shows the key `first`. */
bool write_buffer_view_covers(const struct store_view *view, struct bytes first,
                              const struct bytes *end);

struct row_range {
    struct bytes from, to; /* `to` empty: to the end */
    bool backward;         /* from the last row down */
};

/* The rows of the range in `tables` and in the store below, of each key the newest. If tables[0]
 * is still open, `first` holds its rows in that range, and is taken; otherwise it is NULL. */
struct store_iterator *write_buffer_iterator_create(const struct store *below,
                                                    const struct store_view *below_view,
                                                    const struct table_list *tables,
                                                    struct store_row_list *first,
                                                    const struct row_range *range);
/* The same when all rows that the store below has in the range are in `pieces`, which is taken. */
struct store_iterator *write_buffer_iterator_create_over(struct row_piece_list *pieces,
                                                         const struct table_list *tables,
                                                         struct store_row_list *first,
                                                         const struct row_range *range);
/* Must follow either of the two, which borrow the bounds until then. Seeks the first row. */
void write_buffer_iterator_start(struct store_iterator *iterator);
/* `shorten` of store.h, for these tables. If tables[0] is still open, `first` is what
 * recent_rows_order_begin has made of it, or {0}, and is taken; otherwise it is NULL. */
bool write_buffer_shorten(const struct table_list *tables, struct row_ordering *first,
                          const struct row_range *range, size_t rows, struct buf *bound) MUST_USE;

/* The view below ends with the iterator. */
void write_buffer_iterator_own_view(struct store_iterator *iterator, struct store_view *below_view);

bool write_buffer_iterator_valid(const struct store_iterator *iterator);
struct bytes write_buffer_iterator_key(const struct store_iterator *iterator);
struct bytes write_buffer_iterator_value(const struct store_iterator *iterator);
void write_buffer_iterator_next(struct store_iterator *iterator);
int write_buffer_iterator_error(const struct store_iterator *iterator);
void write_buffer_iterator_destroy(struct store_iterator *iterator);

#endif
