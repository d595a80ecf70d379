/* Views of RocksDB, and iterators.
 *
 * A whole shard is read piece by piece, each with an iterator of its own. To begin one searches every table that overlaps
 * the shard, and reads ahead in each what the piece before had read ahead already. So a view that reads ahead puts the
 * iterator of a piece aside, and the next piece seeks with it: that finds its blocks in the iterator's buffers.
 *
 * An iterator keeps the tables that it has begun with from being deleted, and its reader may never come back. So all that
 * are aside end whenever rows are written, which is what makes tables obsolete. Any thread. */
#include "shardkv/store/store_rocksdb_internal.h"

#include "base/metrics.h"
#include "base/mutant.h"

#include <stdlib.h>

METRIC(store_iterators_resumed_count, COUNTER,
       "shard pages read by reusing the previous page's iterator")

enum {
    /* of each table that a long iterator goes through; block by block, the calls would cost a quarter of its time */
    VIEW_READAHEAD_BYTES = 256 * 1024,
};

struct store_iterator {
    struct store_rocksdb *db;
    rocksdb_iterator_t *iterator;
    rocksdb_readoptions_t *read;
    struct buf from, to; /* the bounds: RocksDB borrows them */
    bool backward;
    const struct store_view *view; /* for whose next piece it may be put aside; NULL: for none */
    uint64_t epoch;                /* of db->aside, when it was made */
};

/* Range deletions are not looked at, as this store never makes any
 * (tests/structure/check_symbols.sh holds it to that): RocksDB 7.8, looking for them, takes a table
 * of a level that cannot be read for the level's end, and says that all is well. */
rocksdb_readoptions_t *store__scan_options(void)
{
    rocksdb_readoptions_t *read = rocksdb_readoptions_create();
    rocksdb_readoptions_set_ignore_range_deletions(read, !MUTANT(corrupt_sst_ends_scan));
    rocksdb_readoptions_set_verify_checksums(read, 1);
    rocksdb_readoptions_set_fill_cache(read, 0); /* a scan would push out what gets need */
    return read;
}

static void free_iterator(struct store_iterator *iterator)
{
    if (iterator != NULL) {
        rocksdb_iter_destroy(iterator->iterator);
        rocksdb_readoptions_destroy(iterator->read);
        buf_deinit(&iterator->from);
        buf_deinit(&iterator->to);
        free(iterator);
    }
}

/* ---- iterators that are aside ---- */

/* With the mutex held. gives */
static struct store_iterator *take_out(struct store__aside *aside, size_t at)
{
    struct store_iterator *iterator = aside->iterators[at];
    aside->count--;
    for (size_t i = at; i < aside->count; i++) {
        aside->iterators[i] = aside->iterators[i + 1];
    }
    return iterator;
}

/* One that has begun before `from`, and was to go as far: several shards are read in one view. NULL: there is none.
 * gives */
static struct store_iterator *take_aside(struct store__aside *aside, const struct store_view *view,
                                         struct bytes from)
{
    struct store_iterator *found = NULL;
    pthread_mutex_lock(&aside->mutex);
    for (size_t i = aside->count; i > 0 && found == NULL; i--) {
        const struct store_iterator *other = aside->iterators[i - 1];
        if ((other->view == view || MUTANT(iterator_of_another_view_reused)) &&
            bytes_compare(buf_view(&other->from), from) <= 0 &&
            bytes_compare(from, buf_view(&other->to)) <= 0) {
            found = take_out(aside, i - 1);
        }
    }
    pthread_mutex_unlock(&aside->mutex);
    return found;
}

/* takes `iterator` */
static void put_aside(struct store__aside *aside, struct store_iterator *iterator)
{
    struct store_iterator *ended = iterator;
    pthread_mutex_lock(&aside->mutex);
    if (iterator->epoch == aside->epoch) {
        ended = aside->count == STORE__ASIDE_MAX ? take_out(aside, 0) : NULL;
        aside->iterators[aside->count++] = iterator;
    }
    pthread_mutex_unlock(&aside->mutex);
    free_iterator(ended);
}

/* With the mutex held, so that no view is closed under them. `view` NULL: of all. */
static void end_aside(struct store__aside *aside, const struct store_view *view)
{
    for (size_t i = aside->count; i > 0; i--) {
        if (view == NULL || aside->iterators[i - 1]->view == view) {
            free_iterator(take_out(aside, i - 1));
        }
    }
}

void store__end_aside(struct store_rocksdb *db)
{
    pthread_mutex_lock(&db->aside.mutex);
    db->aside.epoch++;
    end_aside(&db->aside, NULL);
    pthread_mutex_unlock(&db->aside.mutex);
}

/* ---- views ---- */

struct store_view *store__view_open(void *store)
{
    struct store_rocksdb *db = store;
    struct store_view *view = mem_calloc(1, sizeof(*view));
    view->snapshot = rocksdb_create_snapshot(db->db);
    view->read = rocksdb_readoptions_create();
    rocksdb_readoptions_set_snapshot(view->read, view->snapshot);
    return view;
}

void store__view_close(void *store, struct store_view *view)
{
    struct store_rocksdb *db = store;
    if (view == NULL) {
        return;
    }
    if (view->reads_ahead) {
        pthread_mutex_lock(&db->aside.mutex);
        end_aside(&db->aside, view);
        pthread_mutex_unlock(&db->aside.mutex);
    }
    rocksdb_readoptions_destroy(view->read);
    rocksdb_release_snapshot(db->db, view->snapshot);
    free(view);
}

void store__view_read_ahead(void *store, struct store_view *view)
{
    (void)store;
    view->reads_ahead = true;
}

/* ---- iterators ---- */

/* RocksDB looks at them anew with each seek. */
static void set_bounds(struct store_iterator *iterator, struct bytes from, struct bytes to)
{
    buf_clear(&iterator->from);
    buf_clear(&iterator->to);
    buf_append_bytes(&iterator->from, from);
    buf_append_bytes(&iterator->to, to);
    if (to.size > 0) {
        rocksdb_readoptions_set_iterate_upper_bound(iterator->read, (const char *)iterator->to.data,
                                                    iterator->to.size);
    }
    if (from.size > 0) {
        rocksdb_readoptions_set_iterate_lower_bound(
            iterator->read, (const char *)iterator->from.data, iterator->from.size);
    }
}

/* Everything but its first place. */
static struct store_iterator *make_iterator(struct store_rocksdb *db, const struct store_view *view,
                                            struct bytes from, struct bytes to)
{
    struct store_iterator *iterator = mem_calloc(1, sizeof(*iterator));
    atomic_fetch_add_explicit(&db->read_count, 1, memory_order_relaxed);
    atomic_fetch_add_explicit(&db->seek_count, 1, memory_order_relaxed);
    iterator->db = db;
    iterator->epoch = atomic_load(&db->aside.epoch);
    iterator->read = store__scan_options();
    if (view != NULL) {
        rocksdb_readoptions_set_snapshot(iterator->read, view->snapshot);
        rocksdb_readoptions_set_readahead_size(iterator->read,
                                               view->reads_ahead ? VIEW_READAHEAD_BYTES : 0);
    }
    set_bounds(iterator, from, to);
    iterator->iterator = rocksdb_create_iterator(db->db, iterator->read);
    return iterator;
}

struct store_iterator *store__iterator_create(void *store, const struct store_view *view,
                                              struct bytes from, struct bytes to)
{
    struct store_rocksdb *db = store;
    bool is_piece = view != NULL && view->reads_ahead && from.size > 0 && to.size > 0;
    struct store_iterator *iterator = is_piece ? take_aside(&db->aside, view, from) : NULL;
    store__set_perf_level();
    if (iterator != NULL) {
        metric_add(&store_iterators_resumed_count, 1);
        if (!MUTANT(reused_iterator_keeps_bounds)) {
            set_bounds(iterator, from, to);
        }
    } else {
        iterator = make_iterator(db, view, from, to);
        iterator->view = is_piece ? view : NULL;
    }
    rocksdb_iter_seek(iterator->iterator, from.size == 0 ? "" : (const char *)from.data, from.size);
    return iterator;
}

struct store_iterator *store__iterator_create_backward(void *store, const struct store_view *view,
                                                       struct bytes from, struct bytes to)
{
    store__set_perf_level();
    struct store_iterator *iterator = make_iterator(store, view, from, to);
    iterator->backward = true;
    rocksdb_iter_seek_to_last(iterator->iterator); /* before `to` */
    return iterator;
}

bool store__iterator_valid(const struct store_iterator *iterator)
{
    return rocksdb_iter_valid(iterator->iterator) != 0;
}

struct bytes store__iterator_key(const struct store_iterator *iterator)
{
    size_t size = 0;
    const char *data = rocksdb_iter_key(iterator->iterator, &size);
    return bytes_of(data, size);
}

struct bytes store__iterator_value(const struct store_iterator *iterator)
{
    size_t size = 0;
    const char *data = rocksdb_iter_value(iterator->iterator, &size);
    return bytes_of(data, size);
}

void store__iterator_next(struct store_iterator *iterator)
{
    if (iterator->backward) {
        rocksdb_iter_prev(iterator->iterator);
    } else {
        rocksdb_iter_next(iterator->iterator);
    }
}

int store__iterator_error(const struct store_iterator *iterator)
{
    char *message = NULL;
    rocksdb_iter_get_error(iterator->iterator, &message);
    return store__failed(iterator->db, "iterate", message);
}

/* One that has failed is not used again: a seek would make it forget that. */
void store__iterator_destroy(struct store_iterator *iterator)
{
    if (iterator == NULL || iterator->view == NULL) {
        free_iterator(iterator);
        return;
    }
    char *message = NULL;
    rocksdb_iter_get_error(iterator->iterator, &message);
    if (message == NULL) {
        put_aside(&iterator->db->aside, iterator);
    } else {
        rocksdb_free(message);
        free_iterator(iterator);
    }
}
