/* Marks: a shard's rows as they were at one entry of the log, so that all replicas count the same moment,
 * whenever they come to it.
 *
 * The view is opened on the apply thread, when everything before the command is written. Counting reads it a
 * slice at a time, off the apply thread, and closes it. The scrub has one mark at a time: a newer one takes
 * the place of one that is not counted yet, whose leader is gone. Each shard that is copied while it is served
 * has one, too (kv_live.c), and each that is held for a reader (kv_hold.c): of these only the keys are counted. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/metrics.h"
#include "base/mutant.h"
#include "proto/row_sum.h"
#include "shardkv/machine/migration/move_rows.h"
#include "shardkv/machine/ranges/tombstones.h"

#include <stdlib.h>
#include <string.h>

METRIC(scrub_bytes, COUNTER, "bytes read to compare checksums between replicas");

enum { PIECE_ROWS = 2048 }; /* of those in memory, that one iterator counts */

/* ---- holding a view ---- */

/* Marks and holds are found by shard and log index, here and in the calls between replicas. Two in
 * one entry could have writes between them, and one would then be counted in place of the other.
 * RENEW validates a snapshot without a view, whose position must not be inside an entry either. */
bool kv__ends_entry(struct bytes payload)
{
    uint8_t kind = payload.size > 0 ? payload.data[0] : 0;
    return kind == KV_COMMAND_MARK || kind == KV_COMMAND_NOTE || kind == KV_COMMAND_HOLD ||
           kind == KV_COMMAND_PIN || kind == KV_COMMAND_RENEW;
}

struct store_view *kv__read_ahead(struct kv_machine *machine, struct store_view *view)
{
    const struct store *store = &machine->store;
    if (store->ops->view_read_ahead != NULL) {
        store->ops->view_read_ahead(store->store, view);
    }
    return view;
}

/* The mark needs its view no more: what is to be closed now; NULL: others have it. With state_mutex held. */
static struct store_view *take_view(struct kv_mark *mark)
{
    struct store_view *view = mark->view;
    struct held_view *shared = mark->shared;
    mark->view = NULL;
    mark->shared = NULL;
    if (shared == NULL) {
        return view;
    }
    if (--shared->references > 0) {
        return NULL;
    }
    free(shared);
    return view;
}

static void close_view(struct kv_machine *machine, struct store_view *view)
{
    if (view != NULL) {
        machine->store.ops->view_close(machine->store.store, view);
    }
}

void kv__mark_unref(struct kv_machine *machine, struct kv_mark *mark)
{
    struct store_view *view = NULL;
    pthread_mutex_lock(&machine->state_mutex);
    mark->references--;
    bool last = mark->references == 0;
    if (last) {
        view = take_view(mark);
    }
    pthread_mutex_unlock(&machine->state_mutex);
    if (last) {
        close_view(machine, view);
        buf_deinit(&mark->after);
        blob_unref(mark->bounds);
        blob_unref(mark->tombstones);
        shard_map_unref(mark->map);
        free(mark);
    }
}

/* The place of a live mark in its list; with state_mutex held. */
static struct kv_mark **find_live(struct kv_machine *machine, uint32_t shard)
{
    struct kv_mark **at = &machine->live_marks;
    while (*at != NULL && (*at)->shard != shard) {
        at = &(*at)->next;
    }
    return at;
}

void kv__mark_drop_live(struct kv_machine *machine, uint32_t shard)
{
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_mark **at = find_live(machine, shard);
    struct kv_mark *mark = *at;
    *at = mark != NULL ? mark->next : NULL;
    pthread_mutex_unlock(&machine->state_mutex);
    if (mark != NULL) {
        kv__mark_unref(machine, mark);
    }
}

static void drop_scrubs(struct kv_machine *machine)
{
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_mark *mark = machine->mark;
    machine->mark = NULL;
    pthread_mutex_unlock(&machine->state_mutex);
    if (mark != NULL) {
        kv__mark_unref(machine, mark);
    }
}

void kv__marks_drop(struct kv_machine *machine)
{
    drop_scrubs(machine);
    kv__holds_drop(machine);
    while (machine->live_marks != NULL) { /* only the apply thread changes the list */
        kv__mark_drop_live(machine, machine->live_marks->shard);
    }
}

void kv__mark_hold(struct kv_machine *machine, uint64_t index, uint32_t shard, bool live)
{
    if (live) {
        kv__mark_drop_live(machine, shard);
    } else {
        drop_scrubs(machine);
    }
    struct kv_mark *mark = mem_calloc(1, sizeof(*mark));
    *mark = (struct kv_mark){
        .index = index, .shard = shard, .live = live, .references = 1, .space = KEY_SPACE_DATA};
    mark->view = kv__read_ahead(machine, kv__view_of_shard(machine, shard, live ? "d" : "dhqrs"));
    mark->bounds = blob_ref(machine->shards[shard].bounds);
    mark->tombstones = blob_ref(machine->shards[shard].tombstones);
    mark->expected = kv__sample_expected(machine, shard);
    pthread_mutex_lock(&machine->state_mutex);
    if (live) {
        mark->next = machine->live_marks;
        machine->live_marks = mark;
    } else {
        machine->mark = mark;
    }
    pthread_mutex_unlock(&machine->state_mutex);
}

/* A hold, or the shard's live mark; with state_mutex held. */
static struct kv_mark *find_counted(struct kv_machine *machine, uint32_t shard, uint64_t index)
{
    struct kv_mark *hold = kv__hold_find(machine, shard, index);
    return hold != NULL ? hold : *find_live(machine, shard);
}

static bool is_mark_of(const struct kv_mark *mark, uint32_t shard, uint64_t index)
{
    return mark != NULL && mark->shard == shard && mark->index == index;
}

struct kv_mark *kv__mark_find(struct kv_machine *machine, uint32_t shard, uint64_t index)
{
    struct kv_mark *mark = find_counted(machine, shard, index);
    mark = is_mark_of(mark, shard, index) ? mark : machine->mark;
    return is_mark_of(mark, shard, index) ? mark : NULL;
}

/* ---- what was counted ---- */

int kv_mark_sums(struct kv_machine *machine, uint64_t index, struct kv_mark_sums *out)
{
    pthread_mutex_lock(&machine->state_mutex);
    const struct kv_mark *mark = machine->mark;
    int error = machine->applied.index < index && (mark == NULL || mark->index < index)
                    ? ERR_CONFIG_BEHIND
                : mark == NULL || mark->index != index ? ERR_NOT_FOUND
                : !mark->counted                       ? ERR_BUSY
                                                       : 0;
    if (error == 0) {
        *out = mark->sums;
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return error;
}

int kv_live_sums(struct kv_machine *machine, uint32_t shard, uint64_t index, struct kv_sums *out)
{
    pthread_mutex_lock(&machine->state_mutex);
    const struct kv_mark *mark = find_counted(machine, shard, index);
    int error = machine->applied.index < index && (mark == NULL || mark->index < index)
                    ? ERR_CONFIG_BEHIND
                : mark == NULL || mark->index != index ? ERR_NOT_FOUND
                : !mark->counted                       ? ERR_BUSY
                                                       : 0;
    if (error == 0) {
        *out = mark->sums.all;
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return error;
}

/* ---- counting ---- */

static void add_row(struct kv_sums *sums, struct bytes key, struct bytes value, uint64_t checksum)
{
    sums->rows++;
    sums->bytes += key.size + value.size;
    sums->checksum += checksum;
}

/* As clients see it: of a hold, a key that expires counts with the time it had left,
 * and not at all when it had none. */
static void add_key(const struct kv_mark *mark, struct kv_sums *sums, struct bytes key,
                    const struct data_row *row, uint64_t checksum)
{
    if (tombstones_hide(mark->tombstones, key, row->version)) {
        return;
    }
    if (mark->held && row->end_ms != 0) {
        if (row->end_ms <= mark->shard_ms) {
            return;
        }
        checksum = row_sum(key, row->version, row->value) +
                   row_sum(key, row->end_ms - mark->shard_ms, BYTES_EMPTY);
    }
    add_row(sums, key, row->value, checksum);
}

/* A data row's store key without its shard, and its stored value, hash as proto/row_sum.h says. */
int kv__mark_count_row(const struct kv_machine *machine, const struct kv_mark *mark,
                       struct kv_mark_sums *sums, struct bytes store_key, struct bytes value)
{
    struct store_key key;
    row_key_of(store_key, &key);
    uint64_t checksum = move_row_hash(store_key_view(&key), value);
    add_row(&sums->all, store_key_view(&key), value, checksum);
    if (mark->space == KEY_SPACE_DATA) {
        struct data_row row;
        int error = data_row_decode(value, &row);
        if (error != 0) {
            return error;
        }
        add_key(mark, &sums->keys, bytes_of(key.data + 1, key.size - 1), &row, checksum);
        sample_sums_add(&sums->sample, kv__sample_of_row(machine, mark->shard, store_key, value));
    }
    return 0;
}

void kv__mark_next(const struct kv_machine *machine, const struct kv_mark *mark,
                   struct store_key *from, struct store_key *to)
{
    shard_copy_range(kv__copy_of(machine, mark->shard, mark->bounds), mark->space, from, to);
    if (mark->after.size > 0) {
        memcpy(from->data, mark->after.data, mark->after.size);
        from->size = mark->after.size;
        from->data[from->size++] = 0; /* the first key that sorts after it */
    }
}

static int count_record(struct kv_machine *machine, struct kv_mark *mark)
{
    struct store_key key;
    struct store_value value;
    key_of_shard(mark->shard, &key);
    int error =
        machine->store.ops->get(machine->store.store, mark->view, store_key_view(&key), &value);
    if (error == 0) {
        add_row(&mark->sums.all, BYTES_EMPTY, value.bytes, move_row_hash(BYTES_EMPTY, value.bytes));
        machine->store.ops->value_release(machine->store.store, &value);
    }
    return error == ERR_NOT_FOUND ? 0 : error;
}

/* Rows in [from, to), until `bytes_max`. */
static int count_piece(struct kv_machine *machine, struct kv_mark *mark, struct bytes from,
                       struct bytes to, uint64_t bytes_max, uint64_t *bytes, bool *end)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_iterator *iterator =
        ops->iterator_create(machine->store.store, mark->view, from, to);
    int error = 0;
    while (error == 0 && *bytes < bytes_max && ops->iterator_valid(iterator)) {
        struct bytes key = ops->iterator_key(iterator);
        struct bytes value = ops->iterator_value(iterator);
        error = kv__mark_count_row(machine, mark, &mark->sums, key, value);
        *bytes += key.size + value.size;
        if (*bytes >= bytes_max) {
            buf_clear(&mark->after);
            buf_append_bytes(&mark->after, key);
        }
        ops->iterator_next(iterator);
    }
    *end = !ops->iterator_valid(iterator);
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

/* Rows of the present space, until `bytes_max` or its end. In pieces: an iterator over all the rest would sort all of
 * it that is in memory, for each slice anew. */
static int count_space(struct kv_machine *machine, struct kv_mark *mark, uint64_t bytes_max,
                       uint64_t *bytes, bool *end)
{
    const struct store *store = &machine->store;
    struct store_key from;
    struct store_key to;
    struct buf bound = {0};
    kv__mark_next(machine, mark, &from, &to);
    int error = 0;
    bool shorter = true;
    while (error == 0 && shorter && *bytes < bytes_max) {
        const struct store_piece rest = {
            .from = store_key_view(&from), .to = store_key_view(&to), .rows = PIECE_ROWS};
        shorter = store->ops->shorten != NULL &&
                  store->ops->shorten(store->store, mark->view, &rest, &bound);
        error = count_piece(machine, mark, rest.from, shorter ? buf_view(&bound) : rest.to,
                            bytes_max, bytes, end);
        if (shorter) {
            ASSERT_CMP(bound.size, <=, sizeof(from.data));
            memcpy(from.data, bound.data, bound.size);
            from.size = bound.size;
        }
    }
    *end = *end && (!shorter || MUTANT(checksum_omits_rows));
    buf_deinit(&bound);
    return error;
}

static int count_slice(struct kv_machine *machine, struct kv_mark *mark, uint64_t bytes_max,
                       uint64_t *bytes, bool *whole)
{
    bool end = true;
    int error = 0;
    while (error == 0 && end && !*whole) {
        error = count_space(machine, mark, bytes_max, bytes, &end);
        if (error != 0 || !end) {
            return error;
        }
        buf_clear(&mark->after);
        *whole = mark->space == KEY_SPACE_SESSION || mark->live;
        mark->space = mark->space == KEY_SPACE_DATA      ? KEY_SPACE_REQUEST
                      : mark->space == KEY_SPACE_REQUEST ? KEY_SPACE_REQUEST_ID
                                                         : KEY_SPACE_SESSION;
    }
    return error != 0 || mark->live ? error : count_record(machine, mark);
}

/* With the gate entered. `mark`: the caller's reference, which this takes; NULL: there is none. */
static int count_on(struct kv_machine *machine, struct kv_mark *mark, uint64_t bytes_max,
                    uint64_t *bytes)
{
    if (mark == NULL) {
        return ERR_NOT_FOUND;
    }
    bool whole = false;
    int error = count_slice(machine, mark, bytes_max, bytes, &whole);
    struct store_view *view = NULL;
    pthread_mutex_lock(&machine->state_mutex);
    mark->counting = false;
    if (error == 0 && whole) {
        mark->counted = true;
        if (!mark->read) { /* what it holds in memory and on the disk is free again */
            view = take_view(mark);
        }
    }
    pthread_mutex_unlock(&machine->state_mutex);
    close_view(machine, view);
    kv__mark_unref(machine, mark);
    metric_add(&scrub_bytes, *bytes);
    return error;
}

/* One that is to be counted, with a reference for the caller; state_mutex is held. */
static struct kv_mark *mark_take(struct kv_mark *mark)
{
    if (mark == NULL || mark->counted || mark->counting) {
        return NULL;
    }
    mark->counting = true;
    mark->references++;
    return mark;
}

int kv_mark_count(struct kv_machine *machine, uint64_t bytes_max, uint64_t *bytes)
{
    *bytes = 0;
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_mark *mark = mark_take(machine->mark);
    pthread_mutex_unlock(&machine->state_mutex);
    error = count_on(machine, mark, bytes_max, bytes);
    kv__gate_leave(machine);
    return error;
}

int kv_live_count(struct kv_machine *machine, uint32_t shard, uint64_t index, uint64_t bytes_max)
{
    uint64_t bytes = 0;
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_mark *mark = find_counted(machine, shard, index);
    mark = mark != NULL && mark->index == index ? mark : NULL;
    bool taken = mark != NULL && mark->counting; /* for somebody else */
    mark = taken ? NULL : mark_take(mark);
    pthread_mutex_unlock(&machine->state_mutex);
    error = taken ? ERR_BUSY : count_on(machine, mark, bytes_max, &bytes);
    kv__gate_leave(machine);
    return error;
}
