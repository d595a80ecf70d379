/* See write_buffer.h. The tables, from the newest: the open one, then those that are closed and not
 * yet below. `mutex` guards the list and the open table's content; closed tables are read without
 * it by whoever holds a reference. Where it is held, the store below is asked for a view only
 * (which is quick): a view of both must be of one moment.
 *
 * A get takes only `gets`. To change the list or the open table, take `mutex` and then `gets`.
 *
 * Order of a table's end: it is below first, then it leaves the list. So whoever took the list
 * finds each row in it or below, sometimes in both, and then they are the same or the list's is the
 * newer.
 *
 * Sizes. A buffer holds up to 256 MiB, because every eighth flush rewrites the level below. It
 * grows from 64 MiB with the bytes flushed, so small stores need little memory. Sizes and flush
 * points differ between replicas, because simultaneous flushes raise tail latency.
 * --flush-log-size follows the memtable size: less flushes too early, and more only grows the
 * log.
 *
 * Views. A view of one shard copies up to 4,096 rows or 2 MiB from the open buffer. Other views
 * cause a flush. Small flushes go to the memtable, because each would create a small file.
 *
 * Rows in a new key range get their own SST file. It goes to the bottom level, so migrated rows
 * need no compaction. */
#include "shardkv/store/write_buffer.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "base/rng.h"
#include "base/threads/scope.h"
#include "base/threads/routine.h"
#include "shardkv/store/empty_span.h"
#include "shardkv/store/memory/cache_warmer.h"
#include "shardkv/store/memory/striped_lock.h"
#include "shardkv/store/memory/value_heads.h"
#include "shardkv/store/recent_rows.h"
#include "shardkv/store/row_cache.h"
#include "shardkv/store/row_pieces.h"
#include "shardkv/store/space/store_space.h"
#include "shardkv/store/write_buffer_batch.h"
#include "shardkv/store/write_buffer_iterator.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

METRIC_TIMES(store_stall_seconds,
             "time that writes waited for a memtable flush")

enum {
    /* Leaves room for the open table, and for one that is closed after a failure. */
    TABLES_CLOSED_MAX = WRITE_BUFFER_TABLES_MAX - 2,
    LARGE_ROWS_PART = 5, /* of a full table: so much of large values fills one */
    PIECES_SHARE = 8,    /* of the row cache's size, beside it */
};

struct write_buffer {
    struct store below;
    const struct scope *scope; /* in which it was opened */
    struct write_buffer_options options;
    struct row_cache *cache;   /* of rows that are below; NULL: none */
    struct row_pieces *pieces; /* the same in order, for scans; NULL with `cache` */
    struct empty_span *span;   /* where no rows are below; NULL with `cache` */
    struct value_heads *heads;
    struct cache_warmer *warmer;
    struct striped_lock gets;
    pthread_mutex_t mutex;
    pthread_cond_t changed; /* a table is below, or a limit or `error` has changed */
    struct recent_rows *open;
    uint64_t open_bytes_max; /* it is full at this size */
    bool open_is_part;       /* rows that belong to what it holds are yet to come: it stays open */
    struct rng rng;
    struct recent_rows *closed[TABLES_CLOSED_MAX + 1]; /* the oldest first */
    size_t closed_count;
    uint64_t closed_total; /* tables ever closed */
    uint64_t closed_bytes; /* of those */
    uint64_t below_total;  /* of those, that are below */
    bool carrying;         /* closed[0] is on its way */
    int error; /* the first failure below, or that of the scope; final */
    struct routine *carrier; /* NULL: without_thread */
};

static void note_use(const struct write_buffer *buffer)
{
    if (buffer->below.ops->note_use != NULL) {
        buffer->below.ops->note_use(buffer->below.store);
    }
}

/* ---- carrying down ---- */

static int write_below(struct write_buffer *buffer, const struct store_row *const *rows,
                       size_t count)
{
    int error = buffer->below.ops->write_rows(buffer->below.store, rows, count);
    if (error == 0 && buffer->cache != NULL && !MUTANT(row_cache_not_updated)) {
        row_cache_written(buffer->cache, rows, count);
        row_pieces_written(buffer->pieces, rows, count);
    }
    if (error == 0) { /* last, because readers fill it from the row cache */
        value_heads_written(buffer->heads, rows, count);
    }
    return error;
}

/* The oldest closed table goes below. With the mutex held, which is given up meanwhile. */
static void carry_one(struct write_buffer *buffer)
{
    struct recent_rows *table = buffer->closed[0];
    buffer->carrying = true;
    pthread_mutex_unlock(&buffer->mutex);
    const struct store_row **rows = recent_rows_sorted(table);
    int error = write_below(buffer, rows, recent_rows_count(table));
    free(rows);
    pthread_mutex_lock(&buffer->mutex);
    buffer->carrying = false;
    if (error != 0 && !MUTANT(buffer_ignores_write_error)) {
        buffer->error = error;
    } else {
        striped_lock_write(&buffer->gets);
        buffer->closed_count--;
        memmove(&buffer->closed[0], &buffer->closed[1],
                buffer->closed_count * sizeof(buffer->closed[0]));
        striped_lock_end_write(&buffer->gets);
        buffer->below_total++;
    }
    pthread_cond_broadcast(&buffer->changed);
    if (error == 0) {
        pthread_mutex_unlock(&buffer->mutex);
        recent_rows_unref(table); /* not under the mutex: it may be a lot to free */
        pthread_mutex_lock(&buffer->mutex);
    }
}

static bool may_carry(const struct write_buffer *buffer)
{
    return buffer->closed_count > 0 && !buffer->carrying && buffer->error == 0;
}

/* routine_fn. One table at a time, so that write_buffer_abandon need not wait for the others. */
static uint64_t carry(void *context)
{
    struct write_buffer *buffer = context;
    pthread_mutex_lock(&buffer->mutex);
    if (may_carry(buffer)) {
        carry_one(buffer);
    }
    uint64_t next_ns = may_carry(buffer) ? 0 : ROUTINE_WHEN_WOKEN;
    pthread_mutex_unlock(&buffer->mutex);
    return next_ns;
}

/* Until something has changed. With the mutex held. */
static void wait_for_change(struct write_buffer *buffer)
{
    if (!buffer->options.without_thread) {
        pthread_cond_wait(&buffer->changed, &buffer->mutex);
    } else {
        ASSERT(may_carry(buffer)); /* one thread: nobody else will */
        carry_one(buffer);
    }
}

/* With the mutex held, or before anybody else knows of it. `expected` rows: to make room for more
 * takes milliseconds in a large table, in which nobody reads. */
static void open_table(struct write_buffer *buffer, size_t expected)
{
    uint64_t first = buffer->options.first_table_bytes;
    uint64_t grown = buffer->closed_bytes > first ? buffer->closed_bytes : first;
    uint64_t max = buffer->options.table_bytes_max;
    max = first != 0 && grown < max ? grown : max;
    buffer->open = recent_rows_create(expected);
    buffer->open_bytes_max =
        buffer->options.seed == 0 ? max : rng_between(&buffer->rng, max - max / 2, max);
}

/* With the mutex held, which may be given up meanwhile. It closes the table after a failure too, or
 * a view would lack acknowledged rows. That happens once at most, as no write is accepted then. */
static void close_table(struct write_buffer *buffer)
{
    ASSERT(!buffer->open_is_part);
    if (recent_rows_count(buffer->open) == 0) {
        return;
    }
    while (buffer->closed_count == TABLES_CLOSED_MAX && buffer->error == 0) {
        wait_for_change(buffer);
    }
    if (recent_rows_count(buffer->open) == 0 || buffer->open_is_part ||
        (MUTANT(view_stale_after_failure) && buffer->error != 0)) {
        return; /* the last: a flush waited here while others wrote, after a cut */
    }
    striped_lock_write(&buffer->gets);
    buffer->closed[buffer->closed_count] = buffer->open;
    buffer->closed_count++;
    buffer->closed_total++;
    buffer->closed_bytes += recent_rows_bytes(buffer->open);
    /* After write_buffer_resize, the index for as many rows could fill a table by itself. */
    bool is_oversized = recent_rows_bytes(buffer->open) / 2 > buffer->options.table_bytes_max;
    open_table(buffer, is_oversized ? 0 : recent_rows_count(buffer->open));
    striped_lock_end_write(&buffer->gets);
    if (buffer->carrier != NULL) {
        routine_wake(buffer->carrier);
    }
}

/* All that was written before the call is below after it; a part whose rest is missing is not. */
static int settle(struct write_buffer *buffer)
{
    pthread_mutex_lock(&buffer->mutex);
    if (!buffer->open_is_part && !MUTANT(flush_omits_open_table)) {
        close_table(buffer);
    }
    uint64_t goal = buffer->closed_total;
    while (buffer->below_total < goal && buffer->error == 0) {
        wait_for_change(buffer);
    }
    int error = buffer->error;
    pthread_mutex_unlock(&buffer->mutex);
    return error;
}

/* ---- writing ---- */

/* `part` of it is: 1 for all, 2 for half. */
static bool is_full(const struct write_buffer *buffer, uint64_t part)
{
    const struct store *below = &buffer->below;
    uint64_t max =
        below->ops->write_bytes_max != NULL ? below->ops->write_bytes_max(below->store) : UINT64_MAX;
    max = (max < buffer->open_bytes_max ? max : buffer->open_bytes_max) / part;
    return recent_rows_bytes(buffer->open) >= max ||
           recent_rows_large_bytes(buffer->open) >= max / LARGE_ROWS_PART;
}

/* Whoever fills tables faster than they get below waits here, and so bounds the memory. */
static void wait_for_room(struct write_buffer *buffer)
{
    if (buffer->closed_count < buffer->options.tables_max) {
        return;
    }
    uint64_t begun_ns = clock_now_ns(clock_system());
    while (buffer->closed_count >= buffer->options.tables_max && buffer->error == 0) {
        wait_for_change(buffer);
    }
    metric_times_add(&store_stall_seconds, clock_now_ns(clock_system()) - begun_ns, 1);
}

static int write_batch(struct write_buffer *buffer, struct store_batch *batch, bool is_part)
{
    note_use(buffer);
    pthread_mutex_lock(&buffer->mutex);
    if (buffer->error == 0 && scope_has_failed(buffer->scope)) {
        buffer->error = ERR_IO;
        pthread_cond_broadcast(&buffer->changed);
    }
    striped_lock_write(&buffer->gets);
    write_buffer_batch_empty(batch, buffer->error == 0 ? buffer->open : NULL);
    striped_lock_end_write(&buffer->gets);
    buffer->open_is_part = is_part;
    if (!is_part && is_full(buffer, 1)) {
        wait_for_room(buffer);
        close_table(buffer);
    }
    int error = buffer->error;
    pthread_mutex_unlock(&buffer->mutex);
    write_buffer_batch_trim(batch);
    return error;
}

static int buffer_write(void *store, struct store_batch *batch)
{
    return write_batch(store, batch, false);
}

static int buffer_write_part(void *store, struct store_batch *batch)
{
    return write_batch(store, batch, true);
}

static bool buffer_wants_rest(void *store)
{
    struct write_buffer *buffer = store;
    pthread_mutex_lock(&buffer->mutex);
    bool wants = is_full(buffer, 1);
    pthread_mutex_unlock(&buffer->mutex);
    return wants;
}

static bool buffer_write_waits(void *store)
{
    struct write_buffer *buffer = store;
    pthread_mutex_lock(&buffer->mutex);
    /* Without a thread nobody else carries tables down: to wait would change nothing. */
    bool waits = !buffer->options.without_thread &&
                 buffer->closed_count >= buffer->options.tables_max && is_full(buffer, 2);
    pthread_mutex_unlock(&buffer->mutex);
    return waits;
}

static int buffer_cut(void *store)
{
    struct write_buffer *buffer = store;
    pthread_mutex_lock(&buffer->mutex);
    close_table(buffer);
    int error = buffer->error;
    pthread_mutex_unlock(&buffer->mutex);
    return error;
}

static int buffer_write_rows(void *store, const struct store_row *const *rows, size_t count)
{
    struct write_buffer *buffer = store;
    ASSERT(!buffer->open_is_part);
    /* they are newer than what is in memory */
    int error = MUTANT(direct_write_overtakes_buffer) ? 0 : settle(buffer);
    return error != 0 ? error : write_below(buffer, rows, count);
}

static uint64_t buffer_write_bytes_max(void *store)
{
    const struct store *below = &((struct write_buffer *)store)->below;
    return below->ops->write_bytes_max != NULL ? below->ops->write_bytes_max(below->store)
                                               : UINT64_MAX;
}

static int buffer_table_make(void *store, store_next_row_fn next, void *context, struct buf *out)
{
    struct write_buffer *buffer = store;
    return buffer->below.ops->table_make(buffer->below.store, next, context, out);
}

static int buffer_table_take(void *store, const struct store_table *table)
{
    struct write_buffer *buffer = store;
    ASSERT(!buffer->open_is_part);
    int error = settle(buffer);
    error = error != 0 ? error : buffer->below.ops->table_take(buffer->below.store, table);
    if (buffer->cache != NULL) { /* its rows are still right; what is known to be absent is not */
        if (!MUTANT(ingest_keeps_empty_span)) {
            row_cache_written(buffer->cache, NULL, 0);
        }
        if (!MUTANT(ingest_keeps_scan_cache)) {
            row_pieces_clear(buffer->pieces);
        }
    }
    if (error == 0) {
        cache_warmer_request(buffer->warmer);
    }
    return error;
}

/* ---- reading ---- */

static int found(const struct store_row *row, struct recent_rows *table, struct store_value *out)
{
    if (row->deleted) {
        return ERR_NOT_FOUND;
    }
    *out = (struct store_value){.bytes = row->value, .table = recent_rows_ref(table)};
    return 0;
}

static int get_below(struct write_buffer *buffer, struct bytes key, struct store_value *out)
{
    if (buffer->cache == NULL) {
        return buffer->below.ops->get(buffer->below.store, NULL, key, out);
    }
    uint64_t epoch = MUTANT(empty_span_survives_write) ? 0 : row_cache_epoch(buffer->cache);
    struct bytes copy;
    if (row_cache_get(buffer->cache, key, &copy)) {
        *out = (struct store_value){.bytes = copy, .copy = (void *)copy.data};
        return 0;
    }
    if (empty_span_has(buffer->span, epoch, key)) {
        return ERR_NOT_FOUND;
    }
    int error = buffer->below.ops->get(buffer->below.store, NULL, key, out);
    if (error == 0) {
        row_cache_add(buffer->cache, epoch, key, out->bytes);
    } else if (error == ERR_NOT_FOUND) {
        empty_span_missed(buffer->span, epoch, key);
    }
    return error;
}

static int get_head_below(struct write_buffer *buffer, struct bytes key, struct store_value *out)
{
    uint64_t epoch = value_heads_epoch(buffer->heads);
    if (value_heads_get(buffer->heads, key, out)) {
        return 0;
    }
    int error = get_below(buffer, key, out);
    if (error == 0) {
        value_heads_add(buffer->heads, epoch, key, out->bytes);
    }
    return error;
}

static int get_now(struct write_buffer *buffer, struct bytes key, bool head_only, struct store_value *out)
{
    note_use(buffer);
    pthread_mutex_t *stripe = striped_lock_read(&buffer->gets);
    struct recent_rows *table = buffer->open;
    const struct store_row *row = recent_rows_find(table, key);
    for (size_t i = buffer->closed_count;
         row == NULL && i > (MUTANT(get_skips_table_being_written) && buffer->carrying ? 1 : 0);
         i--) {
        table = MUTANT(buffer_reads_oldest_table_first) ? buffer->closed[buffer->closed_count - i]
                                                        : buffer->closed[i - 1];
        row = recent_rows_find(table, key);
    }
    int error = row != NULL ? found(row, table, out) : 0;
    pthread_mutex_unlock(stripe);
    if (row != NULL && !(MUTANT(get_ignores_tombstone) && error == ERR_NOT_FOUND)) {
        return error;
    }
    return head_only ? get_head_below(buffer, key, out) : get_below(buffer, key, out);
}

static int get_in_view(struct write_buffer *buffer, const struct store_view *view, struct bytes key,
                       struct store_value *out)
{
    ASSERT(write_buffer_view_covers(view, key, NULL));
    for (size_t i = 0; i < view->tables.count; i++) {
        const struct store_row *row = recent_rows_find(view->tables.tables[i], key);
        if (row != NULL) {
            return found(row, view->tables.tables[i], out);
        }
    }
    return buffer->below.ops->get(buffer->below.store, view->below, key, out);
}

static void buffer_expect(void *store, const struct bytes *keys, size_t count)
{
    struct write_buffer *buffer = store;
    pthread_mutex_t *stripe = striped_lock_read(&buffer->gets);
    recent_rows_expect(buffer->open, keys, count);
    pthread_mutex_unlock(stripe);
    if (buffer->cache != NULL) {
        row_cache_expect(buffer->cache, keys, count);
    }
}

static int buffer_get(void *store, const struct store_view *view, struct bytes key,
                      struct store_value *out)
{
    return view == NULL ? get_now(store, key, false, out) : get_in_view(store, view, key, out);
}

static int buffer_get_head(void *store, struct bytes key, struct store_value *out)
{
    return get_now(store, key, true, out);
}

static void buffer_value_release(void *store, struct store_value *value)
{
    struct write_buffer *buffer = store;
    if (value->table != NULL) {
        recent_rows_unref(value->table);
        *value = (struct store_value){0};
    } else if (value->copy != NULL) {
        free(value->copy);
        *value = (struct store_value){0};
    } else {
        buffer->below.ops->value_release(buffer->below.store, value);
    }
}

/* A view's tables must not change, so it either copies from the open table or closes it. A
 * migration opens dozens of views per second, and as many small flushes would triple the cost of
 * each write. */
static struct store_view *view_open_prefixes(void *store, const struct store_prefixes *prefixes)
{
    struct write_buffer *buffer = store;
    struct store_view *view = mem_calloc(1, sizeof(*view));
    view->prefixes = *prefixes;
    view->prefixes.from = BYTES_EMPTY;
    view->prefixes.to = BYTES_EMPTY;
    pthread_mutex_lock(&buffer->mutex);
    ASSERT(!buffer->open_is_part);
    if (!MUTANT(view_omits_open_table)) {
        struct recent_rows *copy =
            prefixes->count > 0 ? recent_rows_copy(buffer->open, prefixes) : NULL;
        if (copy != NULL) {
            table_list_add(&view->tables, copy);
            recent_rows_unref(copy);
        } else {
            close_table(buffer);
        }
    }
    for (size_t i = buffer->closed_count; i > 0; i--) {
        table_list_add(&view->tables, buffer->closed[i - 1]);
    }
    view->below = buffer->below.ops->view_open(buffer->below.store);
    pthread_mutex_unlock(&buffer->mutex);
    return view;
}

static struct store_view *view_open(void *store)
{
    return view_open_prefixes(store, &(struct store_prefixes){0});
}

static void view_close(void *store, struct store_view *view)
{
    struct write_buffer *buffer = store;
    if (view != NULL) {
        buffer->below.ops->view_close(buffer->below.store, view->below);
        table_list_deinit(&view->tables);
        free(view);
    }
}

static void view_read_ahead(void *store, struct store_view *view)
{
    const struct write_buffer *buffer = store;
    if (buffer->below.ops->view_read_ahead != NULL) {
        buffer->below.ops->view_read_ahead(buffer->below.store, view->below);
    }
}

/* With the mutex held, so that the list is of one moment. */
static void list_tables(const struct write_buffer *buffer, struct table_list *out)
{
    table_list_add(out, buffer->open);
    for (size_t i = buffer->closed_count; i > 0; i--) {
        table_list_add(out, buffer->closed[i - 1]);
    }
}

static bool buffer_shorten(void *store, const struct store_view *view,
                           const struct store_piece *piece, struct buf *bound)
{
    struct write_buffer *buffer = store;
    const struct row_range range = {piece->from, piece->to, piece->backward};
    if (view != NULL) {
        return write_buffer_shorten(&view->tables, NULL, &range, piece->rows, bound);
    }
    struct table_list tables = {0};
    struct row_ordering open = {0};
    pthread_mutex_lock(&buffer->mutex);
    list_tables(buffer, &tables);
    recent_rows_order_begin(buffer->open, range.from, range.to, &open);
    pthread_mutex_unlock(&buffer->mutex);
    bool shorter = write_buffer_shorten(&tables, &open, &range, piece->rows, bound);
    table_list_deinit(&tables);
    if (buffer->pieces != NULL) {
        struct bytes end = shorter ? buf_view(bound) : piece->backward ? piece->from : piece->to;
        shorter |= row_pieces_shorten(buffer->pieces, &buffer->below, piece, end, bound);
    }
    return shorter;
}

static struct store_iterator *prepare(struct write_buffer *buffer, const struct store_view *view,
                                      const struct row_range *range)
{
    if (view != NULL) {
        ASSERT(write_buffer_view_covers(view, range->from, &range->to));
        return write_buffer_iterator_create(&buffer->below, view->below, &view->tables, NULL,
                                            range);
    }
    struct table_list tables = {0};
    struct store_row_list open = {0};
    struct row_piece_list pieces = {0};
    struct store_view *below = NULL;
    pthread_mutex_lock(&buffer->mutex);
    recent_rows_gather(buffer->open, range->from, range->to, &open);
    list_tables(buffer, &tables);
    if (buffer->pieces == NULL ||
        !row_pieces_find(buffer->pieces, range->from, range->to, &pieces)) {
        below = buffer->below.ops->view_open(buffer->below.store);
    }
    pthread_mutex_unlock(&buffer->mutex);
    struct store_iterator *iterator =
        below != NULL ? write_buffer_iterator_create(&buffer->below, below, &tables, &open, range)
                      : write_buffer_iterator_create_over(&pieces, &tables, &open, range);
    write_buffer_iterator_own_view(iterator, below);
    table_list_deinit(&tables);
    return iterator;
}

static struct store_iterator *iterate(struct write_buffer *buffer, const struct store_view *view,
                                      const struct row_range *range)
{
    struct store_iterator *iterator = prepare(buffer, view, range);
    write_buffer_iterator_start(iterator);
    return iterator;
}

static struct store_iterator *iterator_prepare(void *store, struct bytes from, struct bytes to,
                                               bool backward)
{
    return prepare(store, NULL, &(struct row_range){from, to, backward});
}

static struct store_iterator *iterator_create(void *store, const struct store_view *view,
                                              struct bytes from, struct bytes to)
{
    return iterate(store, view, &(struct row_range){.from = from, .to = to});
}

static struct store_iterator *iterator_create_backward(void *store, const struct store_view *view,
                                                       struct bytes from, struct bytes to)
{
    return iterate(store, view, &(struct row_range){.from = from, .to = to, .backward = true});
}

/* ---- the whole store ---- */

static int buffer_flush(void *store)
{
    struct write_buffer *buffer = store;
    int error = settle(buffer);
    return error != 0 ? error : buffer->below.ops->flush(buffer->below.store);
}

static int buffer_checkpoint(void *store, const char *dir)
{
    struct write_buffer *buffer = store;
    ASSERT(!buffer->open_is_part);
    int error = MUTANT(checkpoint_omits_buffer) ? 0 : settle(buffer);
    return error != 0 ? error : buffer->below.ops->checkpoint(buffer->below.store, dir);
}

static int buffer_check_copy(void *store, const char *dir, const atomic_bool *stop)
{
    struct write_buffer *buffer = store;
    return buffer->below.ops->check_copy(buffer->below.store, dir, stop);
}

static int buffer_replace(void *store, const char *dir)
{
    struct write_buffer *buffer = store;
    ASSERT(!buffer->open_is_part);
    cache_warmer_cancel(buffer->warmer);
    /* nobody writes meanwhile; and if it fails, nothing is lost */
    int error = MUTANT(buffer_survives_snapshot) ? 0 : settle(buffer);
    error = error != 0 ? error : buffer->below.ops->replace(buffer->below.store, dir);
    if (buffer->cache != NULL) {
        if (!MUTANT(row_cache_survives_snapshot)) {
            row_cache_clear(buffer->cache);
        }
        row_pieces_clear(buffer->pieces);
    }
    value_heads_clear(buffer->heads);
    if (error == 0) {
        cache_warmer_request(buffer->warmer);
    }
    return error;
}

static uint64_t approximate_bytes(void *store, struct bytes from, struct bytes to)
{
    struct write_buffer *buffer = store;
    return buffer->below.ops->approximate_bytes(buffer->below.store, from, to);
}

/* Draws one row of each stretch. The seed is fixed, so an idle table always gives the same sample. */
static void sample_table(const struct recent_rows *table, store_sampled_fn take, void *context)
{
    enum { SAMPLE_ROWS = 2048 };
    size_t count = recent_rows_count(table);
    size_t stretch = count / SAMPLE_ROWS + 1;
    struct rng rng;
    rng_init(&rng, 1);
    for (size_t i = 0; i + stretch <= count; i += stretch) {
        const struct store_row *row = recent_rows_at(table, i + rng_below(&rng, stretch));
        if (!row->deleted) {
            take(context, row, (row->key.size + row->value.size) * stretch);
        }
    }
}

static void sample_unflushed(void *store, store_sampled_fn take, void *context)
{
    struct write_buffer *buffer = store;
    struct table_list tables = {0};
    pthread_mutex_lock(&buffer->mutex);
    list_tables(buffer, &tables);
    sample_table(buffer->open, take, context);
    pthread_mutex_unlock(&buffer->mutex);
    for (size_t i = 1; i < tables.count; i++) {
        sample_table(tables.tables[i], take, context);
    }
    table_list_deinit(&tables);
    if (buffer->below.ops->sample_unflushed != NULL) {
        buffer->below.ops->sample_unflushed(buffer->below.store, take, context);
    }
}

static void reclaim(void *store, struct bytes from, struct bytes to)
{
    struct write_buffer *buffer = store;
    buffer->below.ops->reclaim(buffer->below.store, from, to);
}

void write_buffer_resize(const struct store *store, uint64_t table_bytes_max, uint32_t tables_max)
{
    struct write_buffer *buffer = store->store;
    ASSERT_CMP(table_bytes_max, >, 0);
    ASSERT_CMP(tables_max, >, 0);
    ASSERT_CMP(tables_max, <, TABLES_CLOSED_MAX);
    pthread_mutex_lock(&buffer->mutex);
    buffer->options.table_bytes_max = table_bytes_max;
    buffer->options.tables_max = tables_max;
    if (table_bytes_max < buffer->open_bytes_max) {
        buffer->open_bytes_max = table_bytes_max;
    }
    if (!buffer->open_is_part && buffer->closed_count < TABLES_CLOSED_MAX && is_full(buffer, 1)) {
        close_table(buffer);
    }
    pthread_cond_broadcast(&buffer->changed);
    pthread_mutex_unlock(&buffer->mutex);
}

void write_buffer_sample(const struct store *store, uint64_t seed, struct store_sample *out)
{
    struct write_buffer *buffer = store->store;
    pthread_mutex_lock(&buffer->mutex);
    size_t count = recent_rows_count(buffer->open);
    out->population = count;
    for (size_t i = 0; i < count && i < STORE_SAMPLE_ROWS; i++) {
        store_sample_add(out, recent_rows_at(buffer->open, store_sample_pick(seed, i, count)));
    }
    pthread_mutex_unlock(&buffer->mutex);
}

struct write_buffer_caches write_buffer_caches(const struct store *store)
{
    const struct write_buffer *buffer = store->store;
    return (struct write_buffer_caches){buffer->cache, buffer->pieces, buffer->warmer};
}

static const struct store_ops buffer_ops = {
    .batch_create = write_buffer_batch_create,
    .batch_destroy = write_buffer_batch_destroy,
    .batch_put = write_buffer_batch_put,
    .batch_give = write_buffer_batch_give,
    .batch_delete = write_buffer_batch_delete,
    .write = buffer_write,
    .write_rows = buffer_write_rows,
    .write_bytes_max = buffer_write_bytes_max,
    .table_make = buffer_table_make,
    .table_take = buffer_table_take,
    .write_part = buffer_write_part,
    .wants_rest = buffer_wants_rest,
    .write_waits = buffer_write_waits,
    .cut = buffer_cut,
    .get = buffer_get,
    .get_head = buffer_get_head,
    .value_release = buffer_value_release,
    .expect = buffer_expect,
    .view_open = view_open,
    .view_open_prefixes = view_open_prefixes,
    .view_close = view_close,
    .view_read_ahead = view_read_ahead,
    .shorten = buffer_shorten,
    .iterator_create = iterator_create,
    .iterator_create_backward = iterator_create_backward,
    .iterator_prepare = iterator_prepare,
    .iterator_start = write_buffer_iterator_start,
    .iterator_valid = write_buffer_iterator_valid,
    .iterator_key = write_buffer_iterator_key,
    .iterator_value = write_buffer_iterator_value,
    .iterator_next = write_buffer_iterator_next,
    .iterator_error = write_buffer_iterator_error,
    .iterator_destroy = write_buffer_iterator_destroy,
    .flush = buffer_flush,
    .checkpoint = buffer_checkpoint,
    .check_copy = buffer_check_copy,
    .replace = buffer_replace,
    .approximate_bytes = approximate_bytes,
    .sample_unflushed = sample_unflushed,
    .reclaim = reclaim,
};

/* ---- opening and closing ---- */

static void destroy(struct write_buffer *buffer)
{
    routine_destroy(buffer->carrier);
    cache_warmer_destroy(buffer->warmer);
    recent_rows_unref(buffer->open);
    for (size_t i = 0; i < buffer->closed_count; i++) {
        recent_rows_unref(buffer->closed[i]);
    }
    value_heads_destroy(buffer->heads);
    row_cache_destroy(buffer->cache);
    row_pieces_destroy(buffer->pieces);
    empty_span_destroy(buffer->span);
    pthread_cond_destroy(&buffer->changed);
    pthread_mutex_destroy(&buffer->mutex);
    striped_lock_deinit(&buffer->gets);
    free(buffer);
}

int write_buffer_open(const struct store *below, const struct write_buffer_options *options,
                      struct store *out)
{
    struct write_buffer *buffer = mem_calloc(1, sizeof(*buffer));
    buffer->below = *below;
    buffer->scope = scope_current();
    buffer->options = options != NULL ? *options : (struct write_buffer_options){0};
    if (buffer->options.table_bytes_max == 0) {
        buffer->options.table_bytes_max = STORE_MEMTABLE_BYTES_DEFAULT;
    }
    if (buffer->options.tables_max == 0) {
        buffer->options.tables_max = 1;
    }
    ASSERT_CMP(buffer->options.tables_max, <, TABLES_CLOSED_MAX);
    rng_init(&buffer->rng, buffer->options.seed);
    open_table(buffer, 0);
    if (buffer->options.row_cache_bytes > 0) {
        buffer->cache = row_cache_create(buffer->options.row_cache_bytes);
        buffer->pieces = row_pieces_create(buffer->options.row_cache_bytes / PIECES_SHARE);
        buffer->span = empty_span_create(&buffer->below);
    }
    buffer->heads = value_heads_create(buffer->options.seed);
    striped_lock_init(&buffer->gets);
    pthread_mutex_init(&buffer->mutex, NULL);
    pthread_cond_init(&buffer->changed, NULL);
    int error = buffer->options.warms_cache && buffer->cache != NULL
                    ? cache_warmer_create(below, buffer->cache, &buffer->warmer)
                    : 0;
    if (error == 0 && !buffer->options.without_thread) {
        const struct routine_options carrier = {
            .name = "store-carry", .run = carry, .context = buffer, .gives_way = true};
        error = routine_create(&carrier, &buffer->carrier);
    }
    if (error != 0) {
        destroy(buffer);
        return error;
    }
    *out = (struct store){.ops = &buffer_ops, .store = buffer};
    return 0;
}

void write_buffer_abandon(struct store *store)
{
    struct write_buffer *buffer = store->store;
    if (buffer == NULL) {
        return;
    }
    destroy(buffer);
    *store = (struct store){0};
}

void write_buffer_close(struct store *store)
{
    if (store->store != NULL) {
        if (!MUTANT(close_drops_buffer)) {
            /* a failure was told by the store below; the log has it all */
            (void)settle(store->store);
        }
    }
    write_buffer_abandon(store);
}
