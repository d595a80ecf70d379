/* Rows of a served shard in key order, off the apply thread. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/mutant.h"
#include <string.h>

enum { PIECE_ROWS_MIN = 64 }; /* an iterator costs as much as so many rows */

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
static void find_bounds(uint32_t shard, const struct kv_range *range, struct store_key *from,
                        struct store_key *to)
{
    struct store_key other;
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
}

/* Of the moment that an iterator shows. */
struct scan_time {
    bool known;
    uint64_t shard_ms;
    uint64_t ahead_ms; /* of log time */
    /* The next key that a transaction over several shards has locked: nothing is said of it, or of what is behind. */
    bool locked;
    struct buf locked_key;
};

/* Rows that expire are there or gone by the time of the very moment at which they are seen, so nothing may be applied
 * between the two looks. Where there are none, nobody waits. */
static struct store_iterator *open_iterator(struct kv_machine *machine, uint32_t shard,
                                            const struct kv_range *range,
                                            const struct store_key *from,
                                            const struct store_key *to, struct scan_time *time)
{
    const struct store_ops *ops = machine->store.ops;
    kv__apply_lock(machine);
    const struct shard_record *record = kv__shard(machine, shard);
    *time = (struct scan_time){.known = record != NULL && record->first_end_ms != 0};
    bool held = time->known || machine->txns.prepared_count > 0;
    if (time->known) {
        time->shard_ms = kv__shard_time(machine, shard);
        time->ahead_ms = record->clock_ahead_ms;
    }
    struct bytes locked;
    time->locked = txn_table_first_lock(&machine->txns, shard, store_key_view(from),
                                        store_key_view(to), range->backward, &locked);
    if (time->locked) {
        buf_append_bytes(&time->locked_key, locked);
    }
    uint32_t changes = atomic_load(&machine->txn_changes);
    if (!held) {
        kv__apply_unlock(machine);
    }
    struct store_iterator *iterator =
        (range->backward ? ops->iterator_create_backward : ops->iterator_create)(
            machine->store.store, NULL, store_key_view(from), store_key_view(to));
    if (held) {
        kv__apply_unlock(machine);
    } else if (atomic_load(&machine->txn_changes) != changes) {
        time->locked = true; /* and no key is known: nothing is said at all */
    }
    return iterator;
}

/* Whether the row at `key` is the locked one, or behind it. */
static bool is_behind_lock(const struct scan_time *time, const struct kv_range *range,
                           struct bytes key)
{
    if (!time->locked) {
        return false;
    }
    int order = bytes_compare(key, buf_view(&time->locked_key));
    return time->locked_key.size == 0 || (range->backward ? order <= 0 : order >= 0);
}

/* What a key had left at that moment is told, not when it ends. */
static struct store_iterator *open_held(struct kv_machine *machine, const struct kv_range *range,
                                        const struct kv_mark *held, const struct store_key *from,
                                        const struct store_key *to, struct scan_time *time)
{
    const struct store_ops *ops = machine->store.ops;
    *time =
        (struct scan_time){.known = true, .shard_ms = held->shard_ms, .ahead_ms = held->shard_ms};
    return (range->backward ? ops->iterator_create_backward : ops->iterator_create)(
        machine->store.store, MUTANT(backup_reads_without_snapshot) ? NULL : held->view,
        store_key_view(from), store_key_view(to));
}

/* What is left to be read, and how far it has got. */
struct scan {
    struct kv_machine *machine;
    uint32_t shard;
    const struct kv_range *range;
    struct kv_mark *held; /* NULL: the rows as they are now */
    struct store_key from;
    struct store_key to;
    kv_row_fn take;
    void *context;
    bool any;   /* a row was offered to `take` */
    bool taken; /* and it has not had enough */
    uint64_t until_ms;
    struct kv_read_count count;
};

/* The iterator's rows, up to the first that is locked. */
static int give_rows(struct scan *scan, struct store_iterator *iterator,
                     const struct scan_time *time)
{
    const struct store_ops *ops = scan->machine->store.ops;
    int error = 0;
    while (scan->taken && error == 0 && ops->iterator_valid(iterator)) {
        struct bytes key = ops->iterator_key(iterator);
        struct bytes value = ops->iterator_value(iterator);
        struct data_row row;
        if (is_behind_lock(time, scan->range,
                           bytes_of(key.data + KEY_PREFIX_BYTES, key.size - KEY_PREFIX_BYTES))) {
            break;
        }
        error = data_row_decode(value, &row);
        if (error == 0 && row.end_ms != 0 && !time->known) {
            error = ERR_BUSY;
        }
        if (error == 0 && row.end_ms != 0 && row.end_ms <= time->shard_ms &&
            !MUTANT(scan_returns_expired_key)) {
            error = kv__read_count_row(&scan->count, key, value);
            ops->iterator_next(iterator); /* gone, and not removed yet */
            continue;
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

/* As of one moment: the rows of [from, to). *end: no more of them are left. */
static int scan_piece(struct scan *scan, const struct store_key *from, const struct store_key *to,
                      bool *end)
{
    const struct store_ops *ops = scan->machine->store.ops;
    struct scan_time time;
    struct store_iterator *iterator =
        scan->held != NULL
            ? open_held(scan->machine, scan->range, scan->held, from, to, &time)
            : open_iterator(scan->machine, scan->shard, scan->range, from, to, &time);
    int error = give_rows(scan, iterator, &time);
    *end = error == 0 && !time.locked && !ops->iterator_valid(iterator);
    error = error == 0 && time.locked && !scan->any ? ERR_BUSY : error; /* wait for that key */
    buf_deinit(&time.locked_key);
    ops->iterator_destroy(iterator);
    return error;
}

/* Where the next piece ends, if that is before the range does. */
static bool find_cut(const struct scan *scan, size_t rows, struct store_key *cut)
{
    const struct store *store = &scan->machine->store;
    const struct store_piece piece = {.from = store_key_view(&scan->from),
                                      .to = store_key_view(&scan->to),
                                      .rows = rows,
                                      .backward = scan->range->backward};
    struct buf bound = {0};
    bool shorter = scan->range->rows > 0 && store->ops->shorten != NULL &&
                   store->ops->shorten(store->store, scan->held != NULL ? scan->held->view : NULL,
                                       &piece, &bound);
    if (shorter) {
        ASSERT_CMP(bound.size, <=, sizeof(cut->data));
        memcpy(cut->data, bound.data, bound.size);
        cut->size = bound.size;
    }
    buf_deinit(&bound);
    return shorter;
}

/* A piece in which all rows are deleted says nothing, so the next one is read, of a later moment: what is given is all
 * of one. */
static int scan_pieces(struct scan *scan, bool *end)
{
    size_t rows = scan->range->rows > PIECE_ROWS_MIN ? scan->range->rows : PIECE_ROWS_MIN;
    for (;;) {
        struct store_key cut;
        if (!find_cut(scan, rows, &cut)) {
            return scan_piece(scan, &scan->from, &scan->to, end);
        }
        bool backward = scan->range->backward;
        int error =
            scan_piece(scan, backward ? &cut : &scan->from, backward ? &scan->to : &cut, end);
        if (error != 0 || scan->any || !*end) {
            *end = false;
            return error;
        }
        *(backward ? &scan->to : &scan->from) = cut;
        rows *= 2;
    }
}

int kv_machine_scan(struct kv_machine *machine, uint32_t shard, const struct kv_range *range,
                    kv_row_fn take, void *context, bool *end, uint64_t *until_ms)
{
    struct scan scan = {.machine = machine,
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
    find_bounds(shard, range, &scan.from, &scan.to);
    bool all = range->prefix.size == 0 && range->before_key.size == 0 && !range->backward;
    if (scan.held != NULL && all) {
        kv__read_count_begin(machine, scan.held, store_key_view(&scan.from), &scan.count);
    }
    error = scan_pieces(&scan, end);
    *until_ms = scan.until_ms;
    kv__read_count_end(machine, &scan.count, error == 0, *end);
    if (scan.held != NULL) {
        kv__mark_unref(machine, scan.held);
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
