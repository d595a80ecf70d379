/* Reading the keys of a shard that is served on, a piece at a time, for a destination that copies it.
 *
 * The next piece goes on where the last one ended, in the same view of the store and with the same iterator. A view of
 * its own for each piece would copy or flush the shard's buffered rows a hundred times a second, and sort them
 * again; and each time commands would wait, since a view is opened between two
 * of them. What changes meanwhile the destination gets as changes (kv_live.c), so the view's age is no matter, but
 * it holds what was deleted since on the disk. So a view lives for KV_PIECES_BYTES_MAX, and while it is used.
 * The next view ends at the last key of the previous one. Later keys arrive as changes, where the destination notices
 * that clients add them faster than it copies.
 *
 * Reading is for any thread. Whoever reads takes the reader off the list, so nobody waits for him. */
#include "shardkv/machine/kv_machine_internal.h"

#include "shardkv/machine/migration/move_rows.h"
#include "shardkv/machine/request/kv_requests.h"

#include <stdlib.h>

enum {
    PIECE_READERS_MAX = 8
}; /* shards at a time; others are read as well, with a view for each piece */

struct piece_reader {
    struct piece_reader *next;
    uint32_t shard;
    uint64_t number;
    uint64_t to_group;
    struct store_view *view;
    struct store_iterator *iterator; /* at the first row after `after`; NULL between two views */
    struct buf after;                /* key of the last row that was given; empty: none */
    struct buf end;                  /* exclusive store key; empty: the shard's end */
    uint64_t bytes;                  /* that were given from this view */
    uint64_t until_ms;               /* log time from which on nobody is taken to come back */
};

static void close_view(struct kv_machine *machine, struct piece_reader *reader)
{
    const struct store_ops *ops = machine->store.ops;
    ops->iterator_destroy(reader->iterator);
    if (reader->view != NULL) {
        ops->view_close(machine->store.store, reader->view);
    }
    reader->iterator = NULL;
    reader->view = NULL;
    reader->bytes = 0;
}

static void reader_close(struct kv_machine *machine, struct piece_reader *reader)
{
    if (reader != NULL) {
        close_view(machine, reader);
        buf_deinit(&reader->after);
        buf_deinit(&reader->end);
        free(reader);
    }
}

/* ---- those that wait for the next piece ---- */

/* With state_mutex held. */
static struct piece_reader *take_off(struct kv_machine *machine, struct piece_reader **at)
{
    struct piece_reader *reader = *at;
    *at = reader->next;
    reader->next = NULL;
    (void)atomic_fetch_sub(&machine->piece_reader_count, 1);
    return reader;
}

/* The shard's reader, wherever it stands; NULL: it has none. */
static struct piece_reader *reader_take(struct kv_machine *machine, uint32_t shard)
{
    struct piece_reader *reader = NULL;
    pthread_mutex_lock(&machine->state_mutex);
    for (struct piece_reader **at = &machine->piece_readers; *at != NULL; at = &(*at)->next) {
        if ((*at)->shard == shard) {
            reader = take_off(machine, at);
            break;
        }
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return reader;
}

/* Takes it. */
static void reader_keep(struct kv_machine *machine, struct piece_reader *reader)
{
    pthread_mutex_lock(&machine->state_mutex);
    bool keeps = atomic_load(&machine->piece_reader_count) < PIECE_READERS_MAX;
    if (keeps) {
        uint64_t until_ms = machine->pieces_ms + KV_PIECES_UNUSED_MS;
        reader->until_ms = until_ms > reader->until_ms ? until_ms : reader->until_ms;
        reader->next = machine->piece_readers;
        machine->piece_readers = reader;
        (void)atomic_fetch_add(&machine->piece_reader_count, 1);
    }
    pthread_mutex_unlock(&machine->state_mutex);
    if (!keeps) {
        reader_close(machine, reader);
    }
}

void kv__pieces_expire(struct kv_machine *machine, uint64_t time_ms)
{
    bool looks = atomic_load(&machine->piece_reader_count) > 0;
    while (looks) {
        struct piece_reader *reader = NULL;
        pthread_mutex_lock(&machine->state_mutex);
        machine->pieces_ms = time_ms;
        for (struct piece_reader **at = &machine->piece_readers; *at != NULL; at = &(*at)->next) {
            if ((*at)->until_ms < time_ms) {
                reader = take_off(machine, at);
                break;
            }
        }
        pthread_mutex_unlock(&machine->state_mutex);
        reader_close(machine, reader);
        looks = reader != NULL;
    }
}

void kv__pieces_drop(struct kv_machine *machine)
{
    struct piece_reader *reader;
    do {
        pthread_mutex_lock(&machine->state_mutex);
        reader = machine->piece_readers != NULL ? take_off(machine, &machine->piece_readers) : NULL;
        pthread_mutex_unlock(&machine->state_mutex);
        reader_close(machine, reader);
    } while (reader != NULL);
}

/* ---- reading ---- */

/* With apply locked. What the shard misses must be made up for by notes. */
static int check_noted(const struct kv_machine *machine, uint32_t shard, uint64_t number,
                       uint64_t to_group)
{
    const struct shard_record *record = &machine->shards[shard]; /* kv_live_check knows it */
    int error = kv__live_check(record, config_share_get(machine->config)->number, number, to_group);
    if (error == 0 && record->state == SHARD_SERVING && record->noted_from == 0) {
        return ERR_INVALID;
    }
    return error;
}

static int find_rest(struct shard_copy copy, struct bytes after_row, struct store_key *from,
                     struct store_key *to)
{
    shard_copy_range(copy, KEY_SPACE_DATA, from, to);
    if (after_row.size > 0) {
        if (after_row.data[0] != KEY_SPACE_DATA || !shard_copy_row(copy, after_row, from)) {
            return ERR_INVALID;
        }
        from->data[from->size++] = 0; /* the first key that sorts after it */
    }
    return 0;
}

static int reader_open(struct kv_machine *machine, struct piece_reader *reader,
                       struct bytes after_row)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_key from;
    struct store_key to;
    kv__apply_lock(machine);
    reader->until_ms = machine->time_ms + KV_PIECES_UNUSED_MS;
    int error = check_noted(machine, reader->shard, reader->number, reader->to_group);
    error = error != 0 ? error : find_rest(kv__copy(machine, reader->shard), after_row, &from, &to);
    error = error != 0 ? error : kv__write_deferred(machine);
    if (error == 0) {
        reader->view = kv__read_ahead(machine, kv__view_of_shard(machine, reader->shard, "d"));
    }
    kv__apply_unlock(machine);
    if (error == 0) {
        buf_clear(&reader->after);
        buf_append_bytes(&reader->after, after_row);
        if (reader->end.size == 0) {
            buf_append_bytes(&reader->end, store_key_view(&to));
        }
        reader->iterator = ops->iterator_create(machine->store.store, reader->view,
                                                store_key_view(&from), buf_view(&reader->end));
    }
    return error;
}

/* Closes a view that has rows left, and limits the next view to its last key. */
static int retire_view(struct kv_machine *machine, struct piece_reader *reader)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_iterator *last =
        ops->iterator_create_backward(machine->store.store, reader->view,
                                      ops->iterator_key(reader->iterator), buf_view(&reader->end));
    struct buf end = {0};
    if (ops->iterator_valid(last)) {
        buf_append_bytes(&end, ops->iterator_key(last));
        buf_append(&end, "", 1);
    }
    int error = ops->iterator_error(last);
    ops->iterator_destroy(last);
    close_view(machine, reader);
    buf_deinit(&reader->end);
    reader->end = end;
    return error;
}

/* The one that stands behind `after_row`, or a new one. */
static int reader_find(struct kv_machine *machine, uint32_t shard, uint64_t number,
                       uint64_t to_group, struct bytes after_row, struct piece_reader **out)
{
    struct piece_reader *reader = reader_take(machine, shard);
    if (reader != NULL && reader->number == number && reader->to_group == to_group &&
        bytes_equal(buf_view(&reader->after), after_row)) {
        *out = reader;
        return reader->iterator != NULL ? 0 : reader_open(machine, reader, after_row);
    }
    reader_close(machine, reader);
    reader = mem_calloc(1, sizeof(*reader));
    *reader = (struct piece_reader){.shard = shard, .number = number, .to_group = to_group};
    *out = reader;
    return reader_open(machine, reader, after_row);
}

static int read_piece(struct kv_machine *machine, struct piece_reader *reader, size_t bytes_max,
                      struct kv_move_rows *out)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_key last = {.size = 0};
    while (ops->iterator_valid(reader->iterator)) {
        struct store_key key;
        row_key_of(ops->iterator_key(reader->iterator), &key);
        struct bytes value = ops->iterator_value(reader->iterator);
        size_t more = move_row_bytes(store_key_view(&key), value);
        if (out->rows.size > 0 &&
            (out->rows.size >= bytes_max || more > bytes_max - out->rows.size)) {
            break;
        }
        move_row_put(&out->rows, store_key_view(&key), value);
        last = key;
        ops->iterator_next(reader->iterator);
    }
    if (last.size > 0) {
        buf_clear(&reader->after);
        buf_append_bytes(&reader->after, store_key_view(&last));
    }
    buf_append_bytes(&out->last_row, buf_view(&reader->after));
    reader->bytes += out->rows.size;
    out->end = !ops->iterator_valid(reader->iterator);
    return ops->iterator_error(reader->iterator);
}

int kv_live_read(struct kv_machine *machine, uint32_t shard, uint64_t number, uint64_t to_group,
                 struct bytes after_row, size_t bytes_max, struct kv_move_rows *out)
{
    buf_clear(&out->rows);
    buf_clear(&out->last_row);
    out->end = false;
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    struct piece_reader *reader = NULL;
    error = kv_live_check(machine, shard, number, to_group);
    if (error == 0 && request_rows_follow(after_row)) {
        error = kv__requests_read(machine, shard, after_row, bytes_max, out);
        kv__heard_step(machine, shard);
        kv__gate_leave(machine);
        return error;
    }
    error = error != 0 ? error : reader_find(machine, shard, number, to_group, after_row, &reader);
    kv__heard(machine, shard, 0,
              error == 0 && reader->bytes > 0); /* it has what it was given last */
    error = error != 0 ? error : read_piece(machine, reader, bytes_max, out);
    if (error == 0 && !out->end && reader->bytes >= KV_PIECES_BYTES_MAX) {
        error = retire_view(machine, reader);
    }
    if (error == 0 && !out->end) {
        reader_keep(machine, reader);
    } else {
        reader_close(machine, reader);
    }
    kv__gate_leave(machine);
    return error;
}
