/* See row_pieces.h. Pieces never overlap; they are listed by their keys, and never change. When rows
 * of theirs are written below, those that were read since the last time are made anew, the others
 * dropped. That takes long for the mutex, so it is done beside the list; until then pieces are out of
 * date, which is no harm, since the write buffer still has the newer rows. But nothing that is read
 * or joined meanwhile may come into the list.
 *
 * Views and pages of over 256 rows bypass this cache, because they are read only once. A scan of
 * several shards reads up to 16 KiB ahead for later scans. A full cache admits one miss in 32.
 * Caching blocks would halve the cost of seeks, but a scrub would read them instead of the disk. */
#include "shardkv/store/row_pieces.h"

#include "base/assert.h"
#include "base/containers/array.h"
#include "base/mutant.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum {
    PIECE_BYTES_MAX = 256 * 1024,
    PIECE_SHARE = 16,     /* nor is a piece kept that takes more of the whole */
    JOINED_ROWS_MIN = 32, /* a smaller piece becomes a part of the one behind it */
    SPARE_ROWS_SHARE = 4, /* of those that a reader wants */
    GAPS_MAX = 8,         /* that are filled for one reader */
    READS_SPARED = 64,    /* after rows that were too large, so many readers do not try */
    READ_AHEAD_BYTES_MAX = 16 * 1024,
    FULL_ADMITTED_SHARE = 32, /* of the misses, while the cache is full */
};

struct row_piece {
    _Atomic uint32_t references;
    atomic_bool used;
    uint32_t count;
    struct bytes from, to; /* it has all rows of [from, to) */
    struct buf data;       /* where bounds and rows lie */
    struct store_row rows[];
};

struct row_pieces {
    size_t piece_bytes_max;
    atomic_uint spared;    /* so many readers need not try */
    pthread_mutex_t mutex; /* guards what follows */
    ARRAY(struct row_piece *) list;
    size_t bytes, bytes_max;
    size_t hand; /* the next to make room, unless it was used */
    uint64_t full_miss_count;
    uint64_t epoch; /* of the store below: rows were written there */
    bool renewing;  /* the list is out of date */
};

/* ---- a piece ---- */

/* Rows are added with their sizes; addresses come when the data has stopped growing. */
static struct row_piece *piece_create(size_t rows_max)
{
    struct row_piece *piece = mem_calloc(1, sizeof(*piece) + rows_max * sizeof(piece->rows[0]));
    atomic_init(&piece->references, 1);
    atomic_init(&piece->used, true);
    return piece;
}

static void piece_unref(struct row_piece *piece)
{
    if (atomic_fetch_sub_explicit(&piece->references, 1, memory_order_acq_rel) == 1) {
        buf_deinit(&piece->data);
        free(piece);
    }
}

static struct row_piece *piece_ref(struct row_piece *piece)
{
    atomic_fetch_add_explicit(&piece->references, 1, memory_order_relaxed);
    return piece;
}

static void piece_add(struct row_piece *piece, struct bytes key, struct bytes value)
{
    piece->rows[piece->count++] =
        (struct store_row){.key = bytes_of(NULL, key.size), .value = bytes_of(NULL, value.size)};
    buf_append_bytes(&piece->data, key);
    buf_append_bytes(&piece->data, value);
}

/* With all rows there. `descending`: in that order they came. */
static void piece_finish(struct row_piece *piece, struct bytes from, struct bytes to,
                         bool descending)
{
    buf_append_bytes(&piece->data, from);
    buf_append_bytes(&piece->data, to);
    /* Exactly: buf_trim would leave up to 4 KiB, a fifth of a usual piece. */
    piece->data.data = mem_realloc(piece->data.data, piece->data.size);
    piece->data.capacity = piece->data.size;
    const uint8_t *at = piece->data.data;
    for (uint32_t i = 0; i < piece->count; i++) {
        struct store_row *row = &piece->rows[i];
        row->key.data = at;
        row->value.data = at + row->key.size;
        at = row->value.data + row->value.size;
    }
    piece->from = bytes_of(at, from.size);
    piece->to = bytes_of(at + from.size, to.size);
    for (uint32_t i = 0; descending && i < piece->count / 2; i++) {
        struct store_row row = piece->rows[i];
        piece->rows[i] = piece->rows[piece->count - 1 - i];
        piece->rows[piece->count - 1 - i] = row;
    }
}

static size_t piece_bytes(const struct row_piece *piece)
{
    return sizeof(*piece) + piece->count * sizeof(piece->rows[0]) + piece->data.capacity;
}

/* How many of its rows come before `key`. */
static uint32_t piece_rows_before(const struct row_piece *piece, struct bytes key)
{
    uint32_t low = 0;
    uint32_t high = piece->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (bytes_compare(piece->rows[middle].key, key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* ---- the list, with the mutex held ---- */

/* The first piece that ends behind `key`, or with it if `at_end`. */
static size_t list_find(const struct row_pieces *pieces, struct bytes key, bool at_end)
{
    size_t low = 0;
    size_t high = pieces->list.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(pieces->list.items[middle]->to, key) < (at_end ? 0 : 1)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static void list_remove(struct row_pieces *pieces, size_t at, size_t count)
{
    if (count == 0) {
        return;
    }
    for (size_t i = at; i < at + count; i++) {
        pieces->bytes -= piece_bytes(pieces->list.items[i]);
        piece_unref(pieces->list.items[i]);
    }
    pieces->list.count -= count;
    memmove(&pieces->list.items[at], &pieces->list.items[at + count],
            (pieces->list.count - at) * sizeof(pieces->list.items[0]));
}

static void make_room(struct row_pieces *pieces)
{
    while (pieces->bytes > pieces->bytes_max) {
        pieces->hand = pieces->hand < pieces->list.count ? pieces->hand : 0;
        if (atomic_exchange(&pieces->list.items[pieces->hand]->used, false)) {
            pieces->hand++;
        } else {
            list_remove(pieces, pieces->hand, 1);
        }
    }
}

/* In the place of those that lie in it. takes; false: somebody else has read a part of it. */
static bool list_add(struct row_pieces *pieces, struct row_piece *piece)
{
    size_t at = list_find(pieces, piece->from, false);
    size_t end = at;
    while (end < pieces->list.count && bytes_compare(pieces->list.items[end]->to, piece->to) <= 0) {
        end++;
    }
    if ((at < end && bytes_compare(pieces->list.items[at]->from, piece->from) < 0) ||
        (end < pieces->list.count && bytes_compare(pieces->list.items[end]->from, piece->to) < 0)) {
        piece_unref(piece);
        return false;
    }
    list_remove(pieces, at, end - at);
    ARRAY_INSERT(&pieces->list, at, piece);
    pieces->bytes += piece_bytes(piece);
    make_room(pieces);
    return true;
}

/* ---- filling gaps ---- */

/* A reader on his way through a range, up or down. */
struct walk {
    const struct store_piece *piece;
    struct bytes end; /* where he ends, at the latest */
    struct buf at;    /* he has come to this key */
    size_t rows;      /* that he has passed */
    size_t rows_max;  /* some more than he wants: the write buffer may know of deletes */
    /* What he needs next is not here: between `at` and this key. */
    struct buf gap_end;
    struct row_piece *behind; /* begins there; borrowed from the list; NULL: none, or backward */
    uint64_t epoch;
};

static void set_key(struct buf *buf, struct bytes key)
{
    buf_clear(buf);
    buf_append_bytes(buf, key);
}

static bool is_through(const struct walk *walk)
{
    int order = bytes_compare(buf_view(&walk->at), walk->end);
    return walk->piece->backward ? order <= 0 : order >= 0;
}

/* Over the next piece, or false: there is a gap. With the mutex held. */
static bool step_up(const struct row_pieces *pieces, struct walk *walk)
{
    size_t i = list_find(pieces, buf_view(&walk->at), false);
    struct row_piece *next = i < pieces->list.count ? pieces->list.items[i] : NULL;
    if (next != NULL && bytes_compare(next->from, buf_view(&walk->at)) <= 0) {
        uint32_t passed = piece_rows_before(next, buf_view(&walk->at));
        size_t left = walk->rows_max - walk->rows;
        bool enough = next->count - passed > left;
        set_key(&walk->at, enough ? next->rows[passed + left].key : next->to);
        walk->rows += enough ? left : next->count - passed;
        return true;
    }
    bool ends = next != NULL && bytes_compare(next->from, walk->piece->to) < 0;
    walk->behind = ends ? next : NULL;
    set_key(&walk->gap_end, ends ? next->from : walk->piece->to);
    return false;
}

static bool step_down(const struct row_pieces *pieces, struct walk *walk)
{
    size_t i = list_find(pieces, buf_view(&walk->at), true);
    const struct row_piece *next = i < pieces->list.count ? pieces->list.items[i] : NULL;
    if (next != NULL && bytes_compare(next->from, buf_view(&walk->at)) < 0) {
        uint32_t left = piece_rows_before(next, buf_view(&walk->at));
        size_t wanted = walk->rows_max - walk->rows;
        bool enough = left > wanted;
        set_key(&walk->at, enough ? next->rows[left - wanted].key : next->from);
        walk->rows += enough ? wanted : left;
        return true;
    }
    const struct row_piece *before = i > 0 ? pieces->list.items[i - 1] : NULL;
    bool ends = before != NULL && bytes_compare(before->to, walk->piece->from) > 0;
    set_key(&walk->gap_end, ends ? before->to : walk->piece->from);
    return false;
}

static bool has_read_ahead_enough(const struct walk *walk, const struct row_piece *piece,
                                  struct bytes next_key)
{
    if (walk->piece->read_ahead_end.size == 0 || piece->data.size < READ_AHEAD_BYTES_MAX) {
        return false;
    }
    int order = bytes_compare(next_key, walk->end);
    return walk->piece->backward ? order < 0 : order >= 0;
}

/* Up to `walk->rows_max` rows. Returns whether there are more, or an error. */
static int read_rows(const struct store *below, struct store_iterator *iterator,
                     const struct walk *walk, size_t bytes_max, struct row_piece *out)
{
    const struct store_ops *ops = below->ops;
    for (; ops->iterator_valid(iterator) && out->count < walk->rows_max;
         ops->iterator_next(iterator)) {
        struct bytes key = ops->iterator_key(iterator);
        struct bytes value = ops->iterator_value(iterator);
        if (has_read_ahead_enough(walk, out, key)) {
            break;
        }
        if (out->data.size + key.size + value.size > bytes_max) {
            return ERR_TOO_LARGE;
        }
        piece_add(out, key, value);
    }
    return ops->iterator_valid(iterator) ? 1 : ops->iterator_error(iterator);
}

/* gives a piece that begins (going down: ends) where the gap does; NULL: its rows are not to be kept. */
static struct row_piece *read_gap(const struct store *below, const struct walk *walk,
                                  size_t bytes_max)
{
    const struct store_ops *ops = below->ops;
    bool down = walk->piece->backward;
    struct bytes from = buf_view(down ? &walk->gap_end : &walk->at);
    struct bytes to = buf_view(down ? &walk->at : &walk->gap_end);
    struct store_iterator *iterator =
        (down ? ops->iterator_create_backward : ops->iterator_create)(below->store, NULL, from, to);
    const struct row_piece *behind = walk->behind;
    size_t joined_max = behind != NULL ? behind->count : 0;
    struct row_piece *piece = piece_create(walk->rows_max + joined_max);
    int more = read_rows(below, iterator, walk, bytes_max, piece);
    struct buf next = {0};
    if (more == 1) {
        buf_append_bytes(&next, ops->iterator_key(iterator));
        if (down) {
            buf_append(&next, "", 1); /* the first key behind it */
        }
        *(down ? &from : &to) = buf_view(&next);
    } else if (more == 0 && behind != NULL && piece->count < JOINED_ROWS_MIN &&
               piece->count + behind->count <= ROW_PIECES_ROWS_MAX) {
        for (uint32_t i = 0; i < behind->count; i++) {
            piece_add(piece, behind->rows[i].key, behind->rows[i].value);
        }
        to = behind->to;
    }
    piece_finish(piece, from, to, down);
    buf_deinit(&next);
    ops->iterator_destroy(iterator);
    if (more < 0) {
        piece_unref(piece);
        return NULL;
    }
    return mem_realloc(piece, sizeof(*piece) + piece->count * sizeof(piece->rows[0]));
}

/* With the mutex held, which is given up meanwhile. */
static bool fill_gap(struct row_pieces *pieces, const struct store *below, struct walk *walk)
{
    bool renewing = pieces->renewing;
    walk->epoch = pieces->epoch;
    if (walk->behind != NULL) {
        piece_ref(walk->behind);
    }
    pthread_mutex_unlock(&pieces->mutex);
    struct row_piece *piece = renewing ? NULL : read_gap(below, walk, pieces->piece_bytes_max);
    if (piece == NULL && !renewing) {
        atomic_store(&pieces->spared, READS_SPARED);
    }
    if (walk->behind != NULL) {
        piece_unref(walk->behind);
        walk->behind = NULL;
    }
    pthread_mutex_lock(&pieces->mutex);
    if (piece != NULL && (pieces->renewing || pieces->epoch != walk->epoch)) {
        piece_unref(piece);
        return false;
    }
    return piece != NULL && list_add(pieces, piece);
}

/* A piece costs more than the reader's own rows, and pays only if it stays. A full
 * cache therefore admits only a few, which lets it follow a changing load. With the mutex held. */
static bool admits(struct row_pieces *pieces)
{
    return pieces->bytes <= pieces->bytes_max - pieces->bytes_max / PIECE_SHARE ||
           ++pieces->full_miss_count % FULL_ADMITTED_SHARE == 0;
}

static bool is_spared(struct row_pieces *pieces)
{
    unsigned spared = atomic_load_explicit(&pieces->spared, memory_order_relaxed);
    if (spared > 0) { /* two threads may count one reader */
        atomic_store_explicit(&pieces->spared, spared - 1, memory_order_relaxed);
    }
    return spared > 0;
}

bool row_pieces_shorten(struct row_pieces *pieces, const struct store *below,
                        const struct store_piece *piece, struct bytes end, struct buf *bound)
{
    ASSERT(piece->from.size > 0 && piece->to.size > 0);
    if (piece->rows > ROW_PIECES_ROWS_MAX || is_spared(pieces)) {
        return false;
    }
    struct store_piece readable = *piece;
    /* A nearer bound would cache empty or inverted ranges, because the walk continues to `end`. */
    int order = bytes_compare(piece->read_ahead_end, end);
    if (piece->read_ahead_end.size > 0 && (piece->backward ? order < 0 : order > 0)) {
        *(piece->backward ? &readable.from : &readable.to) = piece->read_ahead_end;
    }
    struct walk walk = {
        .piece = &readable, .end = end, .rows_max = piece->rows + piece->rows / SPARE_ROWS_SHARE};
    set_key(&walk.at, piece->backward ? piece->to : piece->from);
    uint32_t gaps = 0;
    bool fetched = true;
    pthread_mutex_lock(&pieces->mutex);
    while (fetched && walk.rows < walk.rows_max && !is_through(&walk)) {
        if (!(piece->backward ? step_down : step_up)(pieces, &walk)) {
            fetched = gaps < GAPS_MAX && admits(pieces) && fill_gap(pieces, below, &walk);
            gaps++;
        }
    }
    pthread_mutex_unlock(&pieces->mutex);
    bool shorter = fetched && !is_through(&walk);
    if (shorter) {
        set_key(bound, buf_view(&walk.at));
    }
    buf_deinit(&walk.at);
    buf_deinit(&walk.gap_end);
    return shorter;
}

/* ---- reading ---- */

bool row_pieces_find(struct row_pieces *pieces, struct bytes from, struct bytes to,
                     struct row_piece_list *out)
{
    *out = (struct row_piece_list){0};
    pthread_mutex_lock(&pieces->mutex);
    size_t first = list_find(pieces, from, false);
    size_t end = first;
    struct bytes at = from;
    while (
        end < pieces->list.count && bytes_compare(at, to) < 0 &&
        (bytes_compare(pieces->list.items[end]->from, at) <= 0 || MUTANT(scan_cache_skips_gap))) {
        at = pieces->list.items[end]->to;
        end++;
    }
    bool found = end > first && bytes_compare(at, to) >= 0;
    if (found) {
        out->pieces = mem_alloc((end - first) * sizeof(out->pieces[0]));
        for (; first < end; first++) {
            atomic_store_explicit(&pieces->list.items[first]->used, true, memory_order_relaxed);
            out->pieces[out->count++] = piece_ref(pieces->list.items[first]);
        }
    }
    pthread_mutex_unlock(&pieces->mutex);
    return found;
}

void row_piece_list_gather(const struct row_piece_list *list, struct bytes from, struct bytes to,
                           struct store_row_list *out)
{
    for (size_t i = 0; i < list->count; i++) {
        const struct row_piece *piece = list->pieces[i];
        uint32_t first = i == 0 ? piece_rows_before(piece, from) : 0;
        uint32_t end = i + 1 == list->count ? piece_rows_before(piece, to) : piece->count;
        out->capacity += end - first;
        out->rows = mem_realloc(out->rows, (out->capacity + 1) * sizeof(out->rows[0]));
        for (; first < end; first++) {
            out->rows[out->count++] = piece->rows[first];
        }
    }
}

void row_piece_list_deinit(struct row_piece_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        piece_unref(list->pieces[i]);
    }
    free(list->pieces);
    *list = (struct row_piece_list){0};
}

/* ---- what is written below ---- */

struct written {
    const struct store_row *const *rows;
    size_t count;
};

static size_t written_before(const struct written *written, struct bytes key)
{
    size_t low = 0;
    size_t high = written->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(written->rows[middle]->key, key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* The piece as it is with these rows. gives; NULL: it would become too large. */
static struct row_piece *renew(const struct row_piece *old, const struct written *written,
                               size_t bytes_max)
{
    size_t bytes = old->data.size;
    for (size_t i = 0; i < written->count && bytes <= bytes_max; i++) {
        bytes += written->rows[i]->key.size + written->rows[i]->value.size;
    }
    if (old->count + written->count > 2 * ROW_PIECES_ROWS_MAX || bytes > bytes_max) {
        return NULL;
    }
    struct row_piece *piece = piece_create(old->count + written->count);
    uint32_t i = 0;
    size_t j = 0;
    while (i < old->count || j < written->count) {
        int order = i == old->count       ? 1
                    : j == written->count ? -1
                                          : bytes_compare(old->rows[i].key, written->rows[j]->key);
        const struct store_row *row = order < 0 || (MUTANT(scan_cache_not_updated) && order == 0)
                                          ? &old->rows[i]
                                          : written->rows[j];
        if (!row->deleted) {
            piece_add(piece, row->key, row->value);
        }
        i += order <= 0;
        j += order >= 0;
    }
    piece_finish(piece, old->from, old->to, false);
    return piece;
}

/* What is to be in the place of `piece`, which has one reference more if that is itself. */
static struct row_piece *renewed(struct row_piece *piece, const struct written *written,
                                 size_t bytes_max)
{
    size_t first = written_before(written, piece->from);
    const struct written own = {&written->rows[first], written_before(written, piece->to) - first};
    bool used = atomic_exchange(&piece->used, false);
    struct row_piece *new = own.count == 0 ? piece_ref(piece)
                            : used         ? renew(piece, &own, bytes_max)
                                           : NULL;
    if (new != NULL) {
        atomic_store(&new->used, false);
    }
    return new;
}

void row_pieces_written(struct row_pieces *pieces, const struct store_row *const *rows,
                        size_t count)
{
    const struct written written = {rows, count};
    pthread_mutex_lock(&pieces->mutex);
    ASSERT(!pieces->renewing); /* one writer at a time */
    pieces->renewing = true;
    size_t old_count = pieces->list.count;
    struct row_piece **list = mem_alloc((old_count + 1) * sizeof(list[0]));
    if (old_count > 0) {
        memcpy(list, pieces->list.items, old_count * sizeof(list[0]));
    }
    pthread_mutex_unlock(&pieces->mutex);
    /* Nobody else changes the list now. */
    size_t new_count = 0;
    size_t bytes = 0;
    for (size_t i = 0; i < old_count; i++) {
        struct row_piece *piece = renewed(list[i], &written, 2 * pieces->piece_bytes_max);
        if (piece != NULL) {
            bytes += piece_bytes(piece);
            list[new_count++] = piece;
        }
    }
    pthread_mutex_lock(&pieces->mutex);
    struct row_piece **old = pieces->list.items;
    pieces->list.items = list;
    pieces->list.capacity = old_count + 1;
    pieces->list.count = new_count;
    pieces->bytes = bytes;
    pieces->epoch++;
    pieces->renewing = false;
    make_room(pieces);
    pthread_mutex_unlock(&pieces->mutex);
    for (size_t i = 0; i < old_count; i++) {
        piece_unref(old[i]);
    }
    free(old);
}

/* ---- the whole ---- */

struct row_pieces *row_pieces_create(uint64_t bytes_max)
{
    struct row_pieces *pieces = mem_calloc(1, sizeof(*pieces));
    pieces->bytes_max = (size_t)bytes_max;
    size_t share = pieces->bytes_max / PIECE_SHARE;
    pieces->piece_bytes_max = share < PIECE_BYTES_MAX ? share : PIECE_BYTES_MAX;
    pthread_mutex_init(&pieces->mutex, NULL);
    return pieces;
}

void row_pieces_set_limit(struct row_pieces *pieces, uint64_t bytes_max)
{
    pthread_mutex_lock(&pieces->mutex);
    /* Several pieces must fit, or a reader would evict those that it has just read. */
    size_t bytes_min = pieces->piece_bytes_max * PIECE_SHARE;
    pieces->bytes_max = bytes_max > bytes_min ? bytes_max : bytes_min;
    if (!pieces->renewing) { /* else the writer is reading the list, and evicts afterwards */
        make_room(pieces);
    }
    pthread_mutex_unlock(&pieces->mutex);
}

uint64_t row_pieces_bytes(struct row_pieces *pieces)
{
    pthread_mutex_lock(&pieces->mutex);
    uint64_t bytes = pieces->bytes;
    pthread_mutex_unlock(&pieces->mutex);
    return bytes;
}

void row_pieces_clear(struct row_pieces *pieces)
{
    pthread_mutex_lock(&pieces->mutex);
    list_remove(pieces, 0, pieces->list.count);
    pieces->epoch++;
    pthread_mutex_unlock(&pieces->mutex);
}

void row_pieces_destroy(struct row_pieces *pieces)
{
    if (pieces != NULL) {
        row_pieces_clear(pieces);
        pthread_mutex_destroy(&pieces->mutex);
        ARRAY_DEINIT(&pieces->list);
        free(pieces);
    }
}
