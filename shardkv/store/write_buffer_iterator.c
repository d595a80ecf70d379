/* The rows of the range that are in memory are gathered once, the newest word on each key, and
 * merged with the iterator below. Where both have a key, memory's row is the newer. */
#include "shardkv/store/write_buffer_iterator.h"

#include "base/mutant.h"
#include "shardkv/store/row_keys.h"
#include "shardkv/store/space/store_skips.h"
#include <stdlib.h>
#include <string.h>

struct store_iterator {
    struct store below;
    struct store_view *view;      /* ends with it; NULL: the caller's */
    struct store_iterator *under; /* NULL: its rows are among `rows` */
    struct table_list tables;     /* keep the bytes of `rows` */
    struct row_piece_list pieces; /* the same */
    struct store_row_list rows;
    /* For write_buffer_iterator_start: */
    struct row_range range;
    const struct store_view *below_view;
    bool has_first; /* `rows` has those of tables[0], unsorted */
    size_t at;
    bool backward;  /* `under` and `rows` descend */
    bool in_memory; /* the present row is rows[at] */
    bool valid;
};

void table_list_add(struct table_list *list, struct recent_rows *table)
{
    list->tables[list->count] = recent_rows_ref(table);
    list->count++;
}

void table_list_deinit(struct table_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        recent_rows_unref(list->tables[i]);
    }
    list->count = 0;
}

/* Whether `end` is at most the next prefix, which after a carry ends with zeros. */
static bool ends_within(struct bytes prefix, struct bytes end)
{
    uint8_t next[STORE_PREFIX_BYTES];
    size_t size = prefix.size;
    memcpy(next, prefix.data, size);
    while (size > 0 && ++next[size - 1] == 0) {
        size--;
    }
    return size == 0 || (end.size > 0 && bytes_compare(end, bytes_of(next, prefix.size)) <= 0);
}

bool write_buffer_view_covers(const struct store_view *view, struct bytes first,
                              const struct bytes *end)
{
    for (size_t i = 0; i < view->prefixes.count; i++) {
        struct bytes prefix = bytes_of(view->prefixes.items[i], STORE_PREFIX_BYTES);
        if (bytes_has_prefix(first, prefix)) {
            return end == NULL || ends_within(prefix, *end);
        }
    }
    return view->prefixes.count == 0;
}

/* ---- the rows in memory ---- */

static int compare_rows(const void *a, const void *b)
{
    return bytes_compare(((const struct store_row *)a)->key, ((const struct store_row *)b)->key);
}

struct row_run {
    const struct store_row *rows;
    size_t count;
};

/* Two runs by ascending keys, each key once in either; the newer's word counts. */
static struct store_row_list merge_runs(struct row_run newer, struct row_run older)
{
    struct store_row_list out = {0};
    out.capacity = newer.count + older.count;
    if (out.capacity > 0) {
        out.rows = mem_alloc(out.capacity * sizeof(out.rows[0]));
    }
    size_t i = 0;
    size_t j = 0;
    while (i < newer.count || j < older.count) {
        int order = i == newer.count   ? 1
                    : j == older.count ? -1
                                       : compare_rows(&newer.rows[i], &older.rows[j]);
        out.rows[out.count] = order <= 0 && !(MUTANT(scan_prefers_older_table) && order == 0)
                                  ? newer.rows[i]
                                  : older.rows[j];
        out.count++;
        i += order <= 0;
        j += order >= 0;
    }
    return out;
}

/* The same of lists; takes both. */
static struct store_row_list merge(struct store_row_list *newer, struct store_row_list *older)
{
    struct store_row_list out = {0};
    if (newer->count == 0 || older->count == 0) {
        struct store_row_list *full = newer->count == 0 ? older : newer;
        out = *full;
        *full = (struct store_row_list){0};
    } else {
        out = merge_runs((struct row_run){newer->rows, newer->count},
                         (struct row_run){older->rows, older->count});
    }
    store_row_list_deinit(newer);
    store_row_list_deinit(older);
    return out;
}

/* The radix sort of row_keys.h is several times as fast as qsort, which compares whole keys. */
static void sort_first_rows(struct store_row_list *list, size_t count)
{
    struct row_key *keys = mem_alloc(count * sizeof(keys[0]));
    struct store_row *rows = mem_dup(list->rows, count * sizeof(rows[0]));
    for (size_t i = 0; i < count; i++) {
        keys[i] = (struct row_key){rows[i].key.data, (uint32_t)rows[i].key.size, (uint32_t)i};
    }
    row_keys_sort(keys, count);
    for (size_t i = 0; i < count; i++) {
        list->rows[i] = rows[keys[i].row];
    }
    free(rows);
    free(keys);
}

static void sort_rows(struct store_row_list *list)
{
    size_t unordered = list->unordered;
    list->unordered = 0;
    if (unordered > 1) {
        sort_first_rows(list, unordered);
    }
    if (unordered > 0 && unordered < list->count) {
        struct store_row_list sorted =
            merge_runs((struct row_run){list->rows, unordered},
                       (struct row_run){&list->rows[unordered], list->count - unordered});
        store_row_list_deinit(list);
        *list = sorted;
    }
}

static void reverse_rows(struct store_row_list *list)
{
    for (size_t i = 0, j = list->count; i + 1 < j; i++) {
        j--;
        struct store_row row = list->rows[i];
        list->rows[i] = list->rows[j];
        list->rows[j] = row;
    }
}

static void gather(struct store_iterator *iterator, const struct row_range *range)
{
    sort_rows(&iterator->rows);
    for (size_t i = iterator->has_first ? 1 : 0; i < iterator->tables.count; i++) {
        struct store_row_list older = {0};
        recent_rows_gather(iterator->tables.tables[i], range->from, range->to, &older);
        sort_rows(&older);
        iterator->rows = merge(&iterator->rows, &older);
    }
    if (iterator->pieces.count > 0) {
        struct store_row_list oldest = {0};
        row_piece_list_gather(&iterator->pieces, range->from, range->to, &oldest);
        iterator->rows = merge(&iterator->rows, &oldest);
    }
    if (range->backward) {
        reverse_rows(&iterator->rows);
    }
}

/* ---- pieces ---- */

bool write_buffer_shorten(const struct table_list *tables, struct row_ordering *first,
                          const struct row_range *range, size_t rows, struct buf *bound)
{
    struct bytes from = range->from, to = range->to, key;
    bool shorter = false;
    for (size_t i = 0; i < tables->count; i++) {
        struct recent_rows *table = tables->tables[i];
        struct row_ordering own = {0};
        if (i == 0 && first != NULL) {
            own = *first;
        } else {
            recent_rows_order_begin(table, from, to, &own);
        }
        if (own.keys != NULL) {
            recent_rows_order_end(table, &own);
        }
        if (recent_rows_cut(table, from, to, (struct row_cut){rows, range->backward}, &key)) {
            *(range->backward ? &from : &to) = key;
            shorter = true;
        }
    }
    if (shorter) {
        buf_clear(bound);
        buf_append_bytes(bound, range->backward ? from : to);
    }
    return shorter;
}

/* ---- merging with what is below ---- */

/* To the row that is next, over those that are deleted. */
static void find_row(struct store_iterator *iterator)
{
    const struct store_ops *ops = iterator->below.ops;
    for (;;) {
        bool under = iterator->under != NULL && ops->iterator_valid(iterator->under);
        if (!under && write_buffer_iterator_error(iterator) != 0 &&
            !MUTANT(scan_continues_after_read_error)) {
            iterator->valid = false; /* rows of memory alone would look like the whole */
            return;
        }
        if (iterator->at == iterator->rows.count) {
            iterator->in_memory = false;
            iterator->valid = under;
            return;
        }
        const struct store_row *row = &iterator->rows.rows[iterator->at];
        int order = under ? bytes_compare(row->key, ops->iterator_key(iterator->under)) : -1;
        order = under && iterator->backward && !MUTANT(reverse_scan_omits_buffer) ? -order : order;
        if (order > 0) {
            iterator->in_memory = false;
            iterator->valid = true;
            return;
        }
        if (order == 0 && !MUTANT(scan_returns_shadowed_row)) {
            ops->iterator_next(iterator->under); /* an older word on the same key */
        }
        if (!row->deleted) {
            iterator->in_memory = true;
            iterator->valid = true;
            return;
        }
        store_skips_add();
        iterator->at++;
    }
}

/* Everything but what is below. */
static struct store_iterator *make(const struct table_list *tables, struct store_row_list *first,
                                   const struct row_range *range)
{
    struct store_iterator *iterator = mem_calloc(1, sizeof(*iterator));
    iterator->backward = range->backward;
    iterator->range = *range;
    iterator->has_first = first != NULL;
    if (first != NULL) {
        iterator->rows = *first;
        *first = (struct store_row_list){0};
    }
    for (size_t i = 0; i < tables->count; i++) {
        table_list_add(&iterator->tables, tables->tables[i]);
    }
    return iterator;
}

struct store_iterator *write_buffer_iterator_create(const struct store *below,
                                                    const struct store_view *below_view,
                                                    const struct table_list *tables,
                                                    struct store_row_list *first,
                                                    const struct row_range *range)
{
    struct store_iterator *iterator = make(tables, first, range);
    iterator->below = *below;
    iterator->below_view = below_view;
    return iterator;
}

struct store_iterator *write_buffer_iterator_create_over(struct row_piece_list *pieces,
                                                         const struct table_list *tables,
                                                         struct store_row_list *first,
                                                         const struct row_range *range)
{
    struct store_iterator *iterator = make(tables, first, range);
    iterator->pieces = *pieces;
    *pieces = (struct row_piece_list){0};
    return iterator;
}

void write_buffer_iterator_start(struct store_iterator *iterator)
{
    const struct row_range *range = &iterator->range;
    const struct store_ops *ops = iterator->below.ops;
    if (ops != NULL) {
        iterator->under = (range->backward ? ops->iterator_create_backward : ops->iterator_create)(
            iterator->below.store, iterator->below_view, range->from, range->to);
    }
    gather(iterator, range);
    find_row(iterator);
}

void write_buffer_iterator_own_view(struct store_iterator *iterator, struct store_view *below_view)
{
    iterator->view = below_view;
}

bool write_buffer_iterator_valid(const struct store_iterator *iterator)
{
    return iterator->valid;
}

struct bytes write_buffer_iterator_key(const struct store_iterator *iterator)
{
    return iterator->in_memory ? iterator->rows.rows[iterator->at].key
                               : iterator->below.ops->iterator_key(iterator->under);
}

struct bytes write_buffer_iterator_value(const struct store_iterator *iterator)
{
    return iterator->in_memory ? iterator->rows.rows[iterator->at].value
                               : iterator->below.ops->iterator_value(iterator->under);
}

void write_buffer_iterator_next(struct store_iterator *iterator)
{
    if (iterator->in_memory) {
        iterator->at++;
    } else {
        iterator->below.ops->iterator_next(iterator->under);
    }
    find_row(iterator);
}

int write_buffer_iterator_error(const struct store_iterator *iterator)
{
    return iterator->under == NULL || MUTANT(scan_ignores_read_error)
               ? 0
               : iterator->below.ops->iterator_error(iterator->under);
}

void write_buffer_iterator_destroy(struct store_iterator *iterator)
{
    if (iterator == NULL) {
        return;
    }
    if (iterator->under != NULL) {
        iterator->below.ops->iterator_destroy(iterator->under);
    }
    if (iterator->view != NULL) {
        iterator->below.ops->view_close(iterator->below.store, iterator->view);
    }
    table_list_deinit(&iterator->tables);
    row_piece_list_deinit(&iterator->pieces);
    store_row_list_deinit(&iterator->rows);
    free(iterator);
}
