/* Copying a shard while its source serves it.
 *
 *   at the source                                        at the destination
 *   SERVING --config takes it--> SERVING, leaving        ABSENT --config--> PULLING
 *        | Note: changes are noted from here on               | PullLive
 *        |   ---- keys, a piece a moment ------------------->  | Chunk ...
 *        |   ---- changes since then, again and again ------>  | Changes ...
 *        | HandOver                                            |
 *   FROZEN   ---- the last changes, sessions, totals ------->  | Changes, Chunk, Install
 *                                                         SERVING
 *
 * So clients wait only for what comes after HandOver, however large the shard is.
 *
 * Changes. Each change of a row has a number of its shard. While they are noted, the store keeps the key of
 * each under that number, and forgets the one before of the same row, so there are as many as rows that were
 * changed, and one for each delete; the destination asks for those behind the last one it has, and gets the rows as
 * they are by then. A row that was changed again since comes with its newer number, so applying them in order ends
 * where the source stands, whatever moment each row was read at.
 *
 * Sums. Counting a frozen shard takes as long as copying it. So the record keeps what the changes since Note
 * did to the sums of the keys, and each replica counts, from its own disk, what there was at Note (kv_marks.c):
 * both together are the sums of the frozen shard, and known the moment it freezes. The destination keeps its
 * sums in the same way.
 *
 * The commands run on the apply thread; reading is for any thread and looks at a view of the store.
 *
 * Changes are sent as rows, which costs one lookup of the previous row per change. Replaying the
 * log instead would block its compaction while the destination is down, send a hot key once per
 * write, and require both groups to execute commands identically during an upgrade. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "shardkv/machine/migration/move_rows.h"
#include "shardkv/machine/ranges/kv_ranges.h"

#include <inttypes.h>
#include <stdlib.h>

METRIC(shard_handed_over_count, COUNTER, "shards handed over after a live migration");
METRIC(move_changes_count, COUNTER, "changes received during live migrations");

enum {
    CHANGES_LOOKED_AT_MAX = 16 * 1024
}; /* a call; most of them may have been changed again since */

/* ---- noting and summing, apply thread ---- */

/* The note of the change before is not needed any more, and would be one for each write for as long as the
 * destination is away. It is found by the number that the row has from it; so that of a delete stays. The same ones
 * stay however batches are cut: here go those of this batch, and in kv__unsum_row those before it. */
void kv__note_change(struct kv_machine *machine, struct overlay_row *row, uint64_t number)
{
    if (row->note != 0 && !row->deleted && !MUTANT(change_records_depend_on_batching)) {
        machine->notes[row->note - 1].key = BYTES_EMPTY;
    }
    if (machine->note_count == machine->note_capacity) {
        machine->note_capacity = machine->note_capacity == 0 ? 64 : machine->note_capacity * 2;
        machine->notes =
            mem_realloc(machine->notes, machine->note_capacity * sizeof(*machine->notes));
    }
    machine->notes[machine->note_count++] = (struct noted_change){row->shard, number, row->key};
    row->note = machine->note_count;
}

void kv__write_notes(struct kv_machine *machine)
{
    for (uint32_t i = 0; i < machine->note_count; i++) {
        const struct noted_change *note = &machine->notes[i];
        struct store_key key;
        if (note->key.size > 0) {
            key_of_change(note->shard, note->number, &key);
            machine->store.ops->batch_put(machine->batch, store_key_view(&key), note->key);
        }
    }
    machine->note_count = 0;
}

static uint64_t row_checksum(const struct store_key *store_key, struct bytes value, uint64_t *bytes)
{
    struct store_key key;
    row_key_of(store_key_view(store_key), &key);
    *bytes = key.size + value.size;
    return move_row_hash(store_key_view(&key), value);
}

int kv__unsum_row(struct kv_machine *machine, uint32_t shard, const struct store_key *key)
{
    struct store_value value;
    int error = machine->store.ops->get(machine->store.store, NULL, store_key_view(key), &value);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    struct shard_record *record = &machine->shards[shard];
    uint64_t bytes = 0;
    record->checksum -= row_checksum(key, value.bytes, &bytes);
    record->bytes -= bytes;
    record->rows--;
    kv__shard_touch(machine, shard);
    if (record->state == SHARD_SERVING) {
        struct data_row row;
        struct store_key note;
        error = data_row_decode(value.bytes, &row);
        key_of_change(shard, row.version, &note);
        machine->store.ops->batch_delete(machine->batch, store_key_view(&note));
    }
    machine->store.ops->value_release(machine->store.store, &value);
    return error;
}

void kv__sum_row(struct kv_machine *machine, uint32_t shard, const struct store_key *key,
                 struct bytes value)
{
    struct shard_record *record = &machine->shards[shard];
    uint64_t bytes = 0;
    record->checksum += row_checksum(key, value, &bytes);
    record->bytes += bytes;
    record->rows++;
    kv__shard_touch(machine, shard);
}

/* ---- the source's commands ---- */

int kv__live_check(const struct shard_record *record, uint64_t config_number, uint64_t number,
                   uint64_t to_group)
{
    bool waits = record->is_suspect || record->has_other_bounds ||
                 record->inheritance.partner != 0 || record->tombstones != NULL;
    if (number >= KV_JOB_NAMES) {
        return waits ? ERR_BUSY : kv__ahead_check(record, config_number, number, to_group);
    }
    bool leaving = shard_record_is_leaving(record) && record->number == number;
    if (leaving && config_number >= number && !waits) {
        return record->peer_group == to_group ? 0 : ERR_INVALID;
    }
    return kv__source_check(record, config_number, number, to_group);
}

/* NULL with the answer. */
static struct shard_record *leaving_shard(struct kv_machine *machine,
                                          const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL) {
        *answer = machine->config == NULL ? ERR_CONFIG_BEHIND : ERR_SHARD_RANGE;
        return NULL;
    }
    *answer = kv__live_check(record, config_share_get(machine->config)->number, command->number,
                             command->group);
    return *answer == 0 && record->state == SHARD_SERVING ? record : NULL; /* 0: frozen before */
}

/* Again: the sums begin anew, from a mark that all replicas have. What is noted stays. */
int kv__apply_note(struct kv_machine *machine, const struct kv_command *command, uint64_t index,
                   int *answer)
{
    struct shard_record *record = leaving_shard(machine, command, answer);
    if (record == NULL) {
        return 0;
    }
    if (record->clearing || !machine->deletes_numbered) {
        *answer = ERR_BUSY; /* of another destination are left; deletes cannot be noted yet */
        return 0;
    }
    record->noted_from = index;
    record->rows = 0;
    record->bytes = 0;
    record->checksum = 0;
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    kv__mark_hold(machine, index, command->shard, true);
    return 0;
}

void kv__note_end(struct kv_machine *machine, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    record->noted_from = 0;
    record->noted_to = 0;
    record->rows = 0;
    record->bytes = 0;
    record->checksum = 0;
    record->ahead_number = 0;
    record->ahead_group = 0;
    kv__mark_drop_live(machine, shard);
    kv__shard_touch(machine, shard);
}

int kv__apply_hand_over(struct kv_machine *machine, const struct kv_command *command,
                        uint64_t time_ms, int *answer)
{
    struct shard_record *record = leaving_shard(machine, command, answer);
    if (record == NULL) {
        return 0;
    }
    if (!shard_record_is_leaving(record)) {
        *answer = ERR_INVALID; /* copied ahead: no config has given it away */
        return 0;
    }
    if (command->kind != KV_COMMAND_HAND_OVER_LARGE &&
        kv__old_hand_over_is_refused(machine, command)) {
        *answer = ERR_BUSY; /* nobody would serve it until the destination can read it */
        return 0;
    }
    shard_record_freeze(record);
    record->frozen_ms = time_ms;
    record->clearing = true; /* held, until Release */
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    metric_add(&shard_handed_over_count, record->noted_from != 0);
    log_event(LOG_INFO, "shard.handed_over", "shard=%u config=%" PRIu64 " to=%" PRIu64 " live=%d",
              (unsigned)command->shard, record->number, record->peer_group,
              record->noted_from != 0);
    return 0;
}

bool kv__live_totals(struct kv_machine *machine, uint32_t shard, const struct shard_record *record,
                     struct kv_sums *out)
{
    struct kv_sums sums;
    if (record->state != SHARD_FROZEN || record->noted_from == 0 ||
        kv_live_sums(machine, shard, record->noted_from, &sums) != 0) {
        return false;
    }
    *out = (struct kv_sums){.rows = sums.rows + record->rows,
                            .bytes = sums.bytes + record->bytes,
                            .checksum = sums.checksum + record->checksum};
    return true;
}

/* ---- the destination's commands ---- */

int kv__apply_pull_live(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__pull_of(machine, command, answer);
    if (record == NULL) {
        return 0;
    }
    if (record->live || record->complete || shard_record_last_row(record).size > 0) {
        *answer = ERR_EXISTS; /* begun before, in one way or the other */
        return 0;
    }
    record->live = true;
    record->noted_to = command->until;
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    return 0;
}

static int change_judge(struct shard_copy copy, struct bytes key, struct bytes value, bool rows_end)
{
    struct store_key store_key;
    struct data_row row = {0};
    bool valid = key.data[0] == KEY_SPACE_DATA && shard_copy_row(copy, key, &store_key) &&
                 (value.size == 0 || data_row_decode(value, &row) == 0) &&
                 (row.end_ms == 0 || rows_end);
    return valid ? 0 : ERR_PROTOCOL;
}

static int changes_judge(const struct kv_machine *machine, const struct kv_command *command,
                         uint32_t *count)
{
    struct reader reader = reader_of(command->rows);
    struct bytes key;
    struct bytes value;
    int error = 0;
    *count = 0;
    while ((error = move_row_next(&reader, &key, &value)) == 0) {
        error = change_judge(kv__copy(machine, command->shard), key, value, machine->rows_end);
        if (error != 0) {
            return error;
        }
        (*count)++;
    }
    return error == ERR_NOT_FOUND ? 0 : error;
}

/* Through the overlay, as if they were the group's own: that keeps the sums, and takes a row that comes twice
 * for once. */
static int changes_put(struct kv_machine *machine, const struct kv_command *command)
{
    struct reader reader = reader_of(command->rows);
    struct bytes key;
    struct bytes value;
    while (move_row_next(&reader, &key, &value) == 0) {
        struct bytes name = bytes_of(key.data + 1, key.size - 1);
        uint64_t filed_ms = 0;
        int error = kv__filed_end(machine, command->shard, name, &filed_ms);
        if (error != 0) {
            return error;
        }
        struct overlay_row *row = overlay_row_of(&machine->overlay, command->shard, name);
        struct data_row stored = {0};
        if (value.size > 0 && data_row_decode(value, &stored) == 0) {
            overlay_row_set(row, stored.value, stored.version);
        } else {
            overlay_row_delete(row);
        }
        row->end_ms = stored.end_ms;
        kv__file_end(machine, command->shard, name, filed_ms, stored.end_ms);
    }
    return 0;
}

int kv__apply_changes(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__pull_of(machine, command, answer);
    if (record == NULL) {
        return 0;
    }
    if (!record->live || !shard_record_has_all_keys(record) || record->complete ||
        record->noted_to != command->noted_to || command->until < command->noted_to) {
        *answer = ERR_EXISTS; /* late or doubled */
        return 0;
    }
    uint32_t count = 0;
    *answer = changes_judge(machine, command, &count);
    if (*answer != 0) {
        return 0;
    }
    int error = changes_put(machine, command);
    if (error != 0) {
        return error;
    }
    record->noted_to = command->until;
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    metric_add(&move_changes_count, count);
    return 0;
}

/* ---- reading changes, any thread ---- */

int kv_live_check(struct kv_machine *machine, uint32_t shard, uint64_t number, uint64_t to_group)
{
    struct kv_table *table = kv_machine_table(machine);
    int error = table->config_number < number % KV_JOB_NAMES ? ERR_CONFIG_BEHIND
                : shard >= table->shard_count
                    ? ERR_SHARD_RANGE
                    : kv__live_check(&table->shards[shard], table->config_number, number, to_group);
    kv_table_unref(table);
    return error;
}

struct kv_live_state kv_live_state(struct kv_machine *machine, uint32_t shard, uint64_t number,
                                   uint64_t to_group)
{
    struct kv_live_state state = {0};
    struct kv_table *table = kv_machine_table(machine);
    const struct shard_record *record = shard < table->shard_count ? &table->shards[shard] : NULL;
    bool ahead = number >= KV_JOB_NAMES;
    bool copied = record != NULL && record->state == SHARD_SERVING && to_group != 0 &&
                  (ahead ? record->ahead_number == number && record->ahead_group == to_group
                         : record->number == number && record->peer_group == to_group);
    if (copied) {
        state = (struct kv_live_state){.leaving = !ahead,
                                       .ahead = ahead,
                                       .noted_from = record->noted_from,
                                       .given_up_to = record->noted_to,
                                       .rows_end = record->first_end_ms != 0};
    }
    state.requests = record != NULL && shard_record_has_requests(record);
    kv_table_unref(table);
    kv__apply_lock(machine);
    state.parts = txn_table_has(&machine->txns, shard);
    state.large_txns = txn_table_has_large(&machine->txns, shard);
    state.chunk_bytes = txn_table_chunk_bytes(&machine->txns, shard);
    kv__apply_unlock(machine);
    return state;
}

/* One row more, or the first: that may be the largest there is. */
static int add_row(struct bytes key, struct bytes value, size_t bytes_max, struct buf *out)
{
    size_t more = move_row_bytes(key, value);
    if (out->size > 0 && (out->size >= bytes_max || more > bytes_max - out->size)) {
        return ERR_TOO_LARGE;
    }
    move_row_put(out, key, value);
    return 0;
}

/* The row of a noted key as it is now, unless a later change comes with it. ERR_TOO_LARGE: not this time. */
static int put_change(struct kv_machine *machine, const struct store_view *view, uint32_t shard,
                      uint64_t number, struct bytes key, size_t bytes_max, struct buf *out)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_key store_key;
    struct store_key row_key;
    struct store_value value;
    struct data_row row;
    key_of_data(kv__data_shard(machine, shard), key, &store_key);
    row_key_of(store_key_view(&store_key), &row_key);
    int error = ops->get(machine->store.store, view, store_key_view(&store_key), &value);
    if (error == ERR_NOT_FOUND) {
        return add_row(store_key_view(&row_key), BYTES_EMPTY, bytes_max, out);
    }
    if (error != 0) {
        return error;
    }
    error = data_row_decode(value.bytes, &row);
    if (error == 0 && row.version <= number) {
        error = add_row(store_key_view(&row_key), value.bytes, bytes_max, out);
    }
    ops->value_release(machine->store.store, &value);
    return error;
}

static int read_changes(struct kv_machine *machine, const struct store_view *view, uint32_t shard,
                        uint64_t after, size_t bytes_max, struct kv_live_changes *out)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_key from;
    struct store_key to;
    key_range(KEY_SPACE_CHANGE, shard, &from, &to);
    key_of_change(shard, after + 1, &from);
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, view, store_key_view(&from), store_key_view(&to));
    int error = 0;
    for (uint32_t i = 0; i < CHANGES_LOOKED_AT_MAX && ops->iterator_valid(iterator); i++) {
        uint64_t number = 0;
        struct bytes key = ops->iterator_value(iterator);
        bool valid = key_parse_change(ops->iterator_key(iterator), &number) && key.size > 0 &&
                     key.size <= KEY_BYTES_MAX;
        error = valid ? put_change(machine, view, shard, number, key, bytes_max, &out->rows)
                      : ERR_CORRUPT;
        if (error != 0) {
            break;
        }
        out->to = number;
        ops->iterator_next(iterator);
    }
    out->end = !ops->iterator_valid(iterator);
    error = error != 0 && error != ERR_TOO_LARGE ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

static int load_record(struct kv_machine *machine, const struct store_view *view, uint32_t shard,
                       struct shard_record *out)
{
    struct store_key key;
    struct store_value value;
    key_of_shard(shard, &key);
    int error = machine->store.ops->get(machine->store.store, view, store_key_view(&key), &value);
    if (error == 0) {
        error = shard_record_decode(value.bytes, out);
        machine->store.ops->value_release(machine->store.store, &value);
    }
    return error;
}

static int open_view(struct kv_machine *machine, uint32_t shard, struct store_view **out)
{
    kv__sort_buffered_ranges(machine, shard);
    kv__apply_lock(machine);
    int error = kv__write_deferred(machine);
    *out = error == 0 ? kv__view_of_shard(machine, shard, "cdh") : NULL;
    kv__apply_unlock(machine);
    return error;
}

int kv_live_changes(struct kv_machine *machine, uint32_t shard, uint64_t number, uint64_t to_group,
                    uint64_t after, size_t bytes_max, struct kv_live_changes *out)
{
    buf_clear(&out->rows);
    out->to = after;
    int error = kv_live_check(machine, shard, number, to_group);
    error = error != 0 ? error : kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    struct store_view *view = NULL;
    struct shard_record record = {0};
    error = open_view(machine, shard, &view);
    error = error != 0 ? error : load_record(machine, view, shard, &record);
    error = error != 0 ? error : kv__live_check(&record, number, number, to_group);
    if (error == 0 && record.noted_from == 0) {
        /* A recovery may have discarded the notes. A frozen shard gets no new ones. */
        error = record.state == SHARD_FROZEN ? ERR_SEQUENCE_STALE : ERR_INVALID;
    }
    if (error == 0 && record.noted_to > after) {
        error = ERR_SEQUENCE_STALE; /* some that it needs are given up */
    }
    kv__heard(machine, shard, after, false);
    error = error != 0 ? error : read_changes(machine, view, shard, after, bytes_max, out);
    out->to = out->end && record.version > out->to ? record.version : out->to;
    out->frozen = record.state == SHARD_FROZEN;
    out->last_request = shard_record_has_requests(&record) ? record.requests.last : 0;
    shard_record_clear(&record);
    if (view != NULL) {
        machine->store.ops->view_close(machine->store.store, view);
    }
    kv__gate_leave(machine);
    return error;
}
