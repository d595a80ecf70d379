/* Rows of a served shard in key order, off the apply thread. */
#include "shardkv/machine/read/kv_scan.h"

#include "base/mutant.h"
#include "proto/ranges/scan/scan_bounds.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/tombstones.h"
#include "shardkv/store/space/store_skips.h"

enum {
    PIECE_ROWS_MIN = 64,         /* an iterator costs as much as so many rows */
    GROWN_PIECE_ROWS_MAX = 2048, /* buffered rows are collected under the apply lock */
    PAGE_READ_BYTES_MAX = VALUE_BYTES_MAX, /* also counts the values that the page omits */
};

/* The first key that sorts behind all that begin with `key`. There is one: a store key does not begin
 * with 255. */
static void turn_into_end(struct store_key *key)
{
    while (key->data[key->size - 1] == 0xff) {
        key->size--;
    }
    key->data[key->size - 1]++;
}

/* As keys of the store: [from, to). */
static void find_bounds(struct shard_copy copy, const struct kv_range *range,
                        struct store_key *from, struct store_key *to)
{
    struct store_key other;
    uint32_t shard = copy.data_shard;
    key_range(KEY_SPACE_DATA, shard, from, to);
    if (range->after_key.size > 0) {
        key_of_data(shard, range->after_key, from);
        from->data[from->size++] = 0; /* the first key that sorts after it */
    }
    if (range->before_key.size > 0) {
        key_of_data(shard, range->before_key, to);
    }
    if (range->prefix.size > 0) {
        key_of_data(shard, range->prefix, &other);
        if (bytes_compare(store_key_view(&other), store_key_view(from)) > 0) {
            *from = other;
        }
        turn_into_end(&other);
        if (bytes_compare(store_key_view(&other), store_key_view(to)) < 0) {
            *to = other;
        }
    }
    if (bytes_compare(store_key_view(from), store_key_view(to)) > 0) {
        *from = *to;
    }
    const struct key_interval wanted = {range->start_key, BYTES_EMPTY};
    key_range_clip(key_interval_intersect(copy.keys, wanted), from, to);
}

struct kv_range kv_range_of_request(const struct msg_scan_request *request)
{
    return (struct kv_range){.after_key = request->after_key,
                             .start_key = request->start_key,
                             .before_key = request->before_key,
                             .prefix = request->prefix,
                             .checks_map = true,
                             .map_version = request->header.map_version,
                             .backward = request->backward,
                             .moment = request->moment,
                             .rows = request->rows_max};
}

int kv_range_check(const struct kv_range *range, const struct shard_map *map, uint32_t shard,
                   const struct blob *bounds)
{
    if (!range->checks_map || map == NULL || map->version == SHARD_MAP_FIRST_VERSION) {
        return 0;
    }
    struct buf start = {0};
    struct buf end = {0};
    struct key_interval keys =
        key_interval_intersect((struct key_interval){range->start_key, range->before_key},
                               key_interval_of_prefix(range->prefix, &end));
    keys = scan_bounds_after(keys, range->after_key, &start);
    int error = 0;
    if (shard_map_is_range(map, shard)) {
        bool is_clipped = range->moment != 0 && range->start_key.size == 0;
        error = is_clipped || key_interval_covers(shard_bounds_keys(bounds), keys)
                    ? 0
                    : ERR_SHARD_RANGE;
    } else {
        error = shard_map_check(map, shard, keys, range->map_version);
        /* A view's fence never ends. It was checked when the view was pinned. */
        error = range->moment != 0 && error == ERR_SHARD_MOVING ? 0 : error;
    }
    buf_deinit(&start);
    buf_deinit(&end);
    return error;
}

struct kv_range kv_range_until_stop(const struct kv_range *range)
{
    struct kv_range stopped = *range;
    if (range->stop_key.size > 0) {
        *(range->backward ? &stopped.after_key : &stopped.before_key) = range->stop_key;
    }
    return stopped;
}

/* Of the moment that an iterator shows. */
struct scan_time {
    uint64_t shard_ms;
    uint64_t ahead_ms; /* of log time */
    struct blob *tombstones; /* one reference */
    /* The next key that a transaction over several shards has locked: nothing is said of it, or of what is behind. */
    bool locked;
    struct buf locked_key;
    int refusal; /* of check_current */
};

/* Whether the row at `key` is the locked one, or behind it. */
static bool is_behind_lock(const struct scan_time *time, const struct kv_range *range,
                           struct bytes key)
{
    if (!time->locked) {
        return false;
    }
    int order = bytes_compare(key, buf_view(&time->locked_key));
    return range->backward ? order <= 0 : order >= 0;
}

/* What is left to be read, and how far it has got. */
struct scan {
    struct kv_machine *machine;
    uint32_t shard;
    const struct kv_range *range;
    struct kv_mark *held;  /* NULL: the rows as they are now */
    struct gap_walk *walk; /* unless `held` */
    struct key_span *left;
    const struct key_span *whole; /* the range without its stop key */
    kv_row_fn take;
    void *context;
    bool any;   /* a row was offered to `take` */
    bool taken; /* and it has not had enough */
    uint64_t until_ms;
    struct kv_read_count count;
};

static struct store_iterator *create_iterator(const struct scan *scan,
                                              const struct store_view *view,
                                              const struct key_span *span)
{
    const struct store *store = &scan->machine->store;
    return (scan->range->backward ? store->ops->iterator_create_backward
                                  : store->ops->iterator_create)(
        store->store, view, store_key_view(&span->from), store_key_view(&span->to));
}

/* Gives `piece` the far end of `other`. */
static void cut_at(const struct scan *scan, struct key_span *piece, const struct key_span *other)
{
    bool backward = scan->range->backward;
    store_key_set(backward ? &piece->from : &piece->to,
                  store_key_view(backward ? &other->from : &other->to));
}

/* Apply lock held. */
static int check_current(const struct scan *scan)
{
    const struct shard_record *record = kv__shard(scan->machine, scan->shard);
    return kv_range_check(scan->range, scan->machine->map, scan->shard,
                          record != NULL ? record->bounds : NULL);
}

/* The rows, the gaps, the shard's bounds, time and locks must be of one point in time, so they are
 * captured under the apply lock. The seek, which can take long, comes after it. May cut `piece`. */
static struct store_iterator *open_current(struct scan *scan, struct key_span *piece,
                                           struct scan_time *time)
{
    struct kv_machine *machine = scan->machine;
    const struct store_ops *ops = machine->store.ops;
    bool backward = scan->range->backward;
    struct key_span read;
    key_span_copy(&read, piece);
    kv__apply_lock(machine);
    gap_walk_narrow(scan->walk, &read, scan->range->rows > 0);
    cut_at(scan, piece, &read);
    const struct shard_record *record = kv__shard(machine, scan->shard);
    *time = (struct scan_time){.refusal = check_current(scan)};
    if (record != NULL) {
        time->ahead_ms = record->clock_ahead_ms;
        time->tombstones = blob_ref(record->tombstones);
        /* An arriving shard has no clock yet, and its rows must not be recorded as a gap. */
        time->shard_ms = record->state != SHARD_PULLING ? kv__shard_time(machine, scan->shard) : 0;
    }
    struct bytes locked; /* it may be in a gap: the transaction can be about to create it */
    time->locked = !scan->range->ignores_locks &&
                   txn_table_first_lock(&machine->txns, scan->shard, store_key_view(&piece->from),
                                        store_key_view(&piece->to), backward, &locked);
    if (time->locked) {
        buf_append_bytes(&time->locked_key, locked);
    }
    struct store_iterator *iterator =
        ops->iterator_prepare != NULL
            ? ops->iterator_prepare(machine->store.store, store_key_view(&read.from),
                                    store_key_view(&read.to), backward)
            : create_iterator(scan, NULL, &read);
    kv__apply_unlock(machine);
    if (ops->iterator_prepare != NULL) {
        ops->iterator_start(iterator);
    }
    return iterator;
}

/* What a key had left at that moment is told, not when it ends. */
static struct store_iterator *open_held(const struct scan *scan, const struct key_span *piece,
                                        struct scan_time *time)
{
    const struct kv_mark *held = scan->held;
    *time = (struct scan_time){.shard_ms = held->shard_ms, .ahead_ms = held->shard_ms};
    time->tombstones = blob_ref(held->tombstones);
    return create_iterator(scan, MUTANT(backup_reads_without_snapshot) ? NULL : held->view, piece);
}

static bool is_gone(const struct scan_time *time, struct bytes store_key,
                    const struct data_row *row)
{
    struct bytes key =
        bytes_of(store_key.data + KEY_PREFIX_BYTES, store_key.size - KEY_PREFIX_BYTES);
    return (row->end_ms != 0 && row->end_ms <= time->shard_ms &&
            !MUTANT(scan_returns_expired_key)) ||
           tombstones_hide(time->tombstones, key, row->version);
}

/* The iterator's rows, up to the first that is locked. */
static int give_rows(struct scan *scan, struct store_iterator *iterator,
                     const struct scan_time *time)
{
    const struct store_ops *ops = scan->machine->store.ops;
    int error = 0;
    size_t read_bytes = 0;
    while (scan->taken && error == 0 && ops->iterator_valid(iterator)) {
        struct bytes key = ops->iterator_key(iterator);
        struct bytes value = ops->iterator_value(iterator);
        struct data_row row;
        if (is_behind_lock(time, scan->range,
                           bytes_of(key.data + KEY_PREFIX_BYTES, key.size - KEY_PREFIX_BYTES))) {
            gap_walk_row(scan->walk, key); /* so that each retry does not skip as much again */
            break;
        }
        if (read_bytes >= PAGE_READ_BYTES_MAX && scan->any && scan->range->rows > 0) {
            break;
        }
        read_bytes += value.size;
        error = data_row_decode(value, &row);
        if (error == 0 && is_gone(time, key, &row)) {
            error = kv__read_count_row(&scan->count, key, value);
            store_skips_add();
            ops->iterator_next(iterator); /* gone, and not removed yet */
            continue;
        }
        if (scan->held == NULL) {
            gap_walk_row(scan->walk, key);
        }
        uint64_t end_ms = row.end_ms != 0 ? row.end_ms - time->ahead_ms : UINT64_MAX;
        scan->taken = error == 0 &&
                      scan->take(scan->context,
                                 bytes_of(key.data + KEY_PREFIX_BYTES, key.size - KEY_PREFIX_BYTES),
                                 row.version, row.value, end_ms);
        scan->any = true;
        if (scan->taken) {
            error = kv__read_count_row(&scan->count, key, value);
            scan->until_ms = end_ms < scan->until_ms ? end_ms : scan->until_ms;
            ops->iterator_next(iterator);
        }
    }
    return error != 0 ? error : ops->iterator_error(iterator);
}

/* As of one moment: the rows of `piece`, which it may cut. *end: no more of them are left. */
static int scan_piece(struct scan *scan, struct key_span *piece, bool *end)
{
    const struct store_ops *ops = scan->machine->store.ops;
    struct scan_time time;
    struct store_iterator *iterator =
        scan->held != NULL ? open_held(scan, piece, &time) : open_current(scan, piece, &time);
    int error = time.refusal != 0 ? time.refusal : give_rows(scan, iterator, &time);
    *end = error == 0 && !time.locked && !ops->iterator_valid(iterator);
    error = error == 0 && time.locked && !scan->any ? ERR_BUSY : error; /* wait for that key */
    buf_deinit(&time.locked_key);
    blob_unref(time.tombstones);
    ops->iterator_destroy(iterator);
    return error;
}

/* `span` supplies the bounds of `piece`. */
static void shorten(const struct store *store, const struct store_view *view, struct key_span *span,
                    struct store_piece piece)
{
    piece.from = store_key_view(&span->from);
    piece.to = store_key_view(&span->to);
    struct buf bound = {0};
    if (store->ops->shorten != NULL && store->ops->shorten(store->store, view, &piece, &bound)) {
        store_key_set(piece.backward ? &span->from : &span->to, buf_view(&bound));
    }
    buf_deinit(&bound);
}

void kv__shorten(struct kv_machine *machine, const struct store_view *view, struct key_span *span,
                 size_t rows, bool backward)
{
    shorten(&machine->store, view, span, (struct store_piece){.rows = rows, .backward = backward});
}

/* The next piece: up to a gap, or about `rows` rows. */
static void plan_piece(const struct scan *scan, size_t rows, struct key_span *piece)
{
    key_span_copy(piece, scan->left);
    if (scan->range->rows == 0) {
        return;
    }
    struct store_piece wanted = {.rows = rows, .backward = scan->range->backward};
    struct key_span read;
    struct key_span ahead;
    key_span_copy(&read, scan->left);
    if (scan->held == NULL) {
        gap_walk_preview(scan->walk, &read);
    }
    if (scan->held == NULL && scan->range->stop_key.size > 0) {
        key_span_copy(&ahead, scan->left);
        cut_at(scan, &ahead, scan->whole);
        gap_walk_preview(scan->walk, &ahead);
        wanted.read_ahead_end = store_key_view(wanted.backward ? &ahead.from : &ahead.to);
    }
    shorten(&scan->machine->store, scan->held != NULL ? scan->held->view : NULL, &read, wanted);
    cut_at(scan, piece, &read);
}

/* A piece in which all rows are deleted says nothing, so the next one is read, of a later moment: what is given is all
 * of one. */
static int scan_pieces(struct scan *scan, bool *end)
{
    size_t rows = scan->range->rows > PIECE_ROWS_MIN ? scan->range->rows : PIECE_ROWS_MIN;
    bool backward = scan->range->backward;
    struct bytes last = store_key_view(backward ? &scan->left->from : &scan->left->to);
    for (;;) {
        struct key_span piece;
        plan_piece(scan, rows, &piece);
        int error = scan_piece(scan, &piece, end);
        struct bytes cut = store_key_view(backward ? &piece.from : &piece.to);
        if (!*end || scan->any || bytes_equal(cut, last)) {
            if (*end && scan->held == NULL) {
                gap_walk_exhausted(scan->walk, &piece);
            }
            *end = *end && bytes_equal(cut, last);
            return error;
        }
        store_key_set(backward ? &scan->left->to : &scan->left->from, cut);
        rows = rows <= GROWN_PIECE_ROWS_MAX / 2 ? rows * 2 : rows;
    }
}

int kv_machine_scan(struct kv_machine *machine, uint32_t shard, const struct kv_range *range,
                    kv_row_fn take, void *context, bool *end, uint64_t *until_ms)
{
    struct gap_walk walk; /* these three are too large to clear for each shard */
    struct key_span left;
    struct key_span whole;
    struct scan scan = {.machine = machine,
                        .walk = &walk,
                        .left = &left,
                        .whole = &whole,
                        .shard = shard,
                        .range = range,
                        .take = take,
                        .context = context,
                        .taken = true,
                        .until_ms = UINT64_MAX};
    *end = false;
    *until_ms = UINT64_MAX;
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    if (range->moment != 0 && (scan.held = kv__hold_read(machine, shard, range->moment)) == NULL) {
        kv__gate_leave(machine);
        return ERR_NOT_FOUND;
    }
    const struct kv_range stopped = kv_range_until_stop(range);
    if (scan.held == NULL) {
        kv__apply_lock(machine);
    }
    const struct shard_copy copy = scan.held != NULL
                                       ? kv__copy_of(machine, shard, scan.held->bounds)
                                       : kv__copy(machine, shard);
    find_bounds(copy, range, &whole.from, &whole.to);
    find_bounds(copy, &stopped, &left.from, &left.to);
    bool all = range->prefix.size == 0 && stopped.before_key.size == 0 && !range->backward;
    if (scan.held != NULL && all) {
        kv__read_count_begin(machine, scan.held, store_key_view(&left.from), &scan.count);
    }
    if (scan.held == NULL) {
        gap_walk_begin(&walk, machine->gaps, &left, range->backward);
        error = check_current(&scan);
        kv__apply_unlock(machine);
    } else {
        error = kv_range_check(range, scan.held->map, shard, scan.held->bounds);
    }
    error = error != 0 ? error : scan_pieces(&scan, end);
    *until_ms = scan.until_ms;
    kv__read_count_end(machine, &scan.count, error == 0, *end);
    if (scan.held != NULL) {
        kv__mark_unref(machine, scan.held);
    } else {
        gap_walk_end(&walk);
    }
    kv__gate_leave(machine);
    return error;
}

uint64_t kv_machine_shard_version(struct kv_machine *machine, uint32_t shard)
{
    kv__apply_lock(machine);
    const struct shard_record *record = kv__shard(machine, shard);
    uint64_t version = record == NULL ? 0 : record->version;
    kv__apply_unlock(machine);
    return version;
}

int kv_machine_served_version(struct kv_machine *machine, uint32_t shard, uint64_t *version)
{
    kv__apply_lock(machine);
    const struct shard_record *record = kv__shard(machine, shard);
    int error = record == NULL ? ERR_WRONG_GROUP : kv__serves(machine, record);
    *version = error == 0 ? record->version : 0;
    kv__apply_unlock(machine);
    return error;
}

bool kv_machine_session_count(struct kv_machine *machine, uint64_t *count)
{
    if (pthread_mutex_trylock(&machine->apply_mutex) != 0) {
        return false;
    }
    *count = 0;
    for (uint32_t i = 0; kv__shard(machine, i) != NULL; i++) {
        *count += kv__shard(machine, i)->session_count;
    }
    kv__apply_unlock(machine);
    return true;
}

int kv_machine_serves(struct kv_machine *machine, uint32_t shard, uint64_t *number)
{
    if (!MUTANT(scan_races_with_shard_drop)) {
        kv__apply_lock(machine);
    }
    struct kv_table *table = kv_machine_table(machine);
    int error = kv_table_serves_under(table, shard, number);
    kv_table_unref(table);
    if (!MUTANT(scan_races_with_shard_drop)) {
        kv__apply_unlock(machine);
    }
    return error;
}
