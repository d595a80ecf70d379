/* Keeping the newest changes for those who watch keys. Apply thread.
 *
 * Nobody watches, and nothing is kept: that costs a test of a bool for each change. KV_COMMAND_KEEP begins and ends it
 * in the group's log, so that all replicas keep the same changes, and a watch goes on at whoever leads next. It is
 * replicated state, since a replica that starts anew must know; the changes themselves are only in memory, and a
 * replica that starts has those that it applies from then on.
 *
 * A shard's history moves with the shard, so that a watcher can resume at the new owner when the former one is gone.
 * The destination's leader fetches it (kv_history_read) and proposes it as KV_COMMAND_HISTORY, which gives it to every
 * replica and makes the group keep changes. The history is packed as a sequence of
 *
 *     varint number, u8 kind, varint age_ms, varint ttl_ms, varint txn, varint locked_ms, sized key, sized value
 *
 * with an age instead of a time, because the log times of two groups are unrelated. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "proto/limits.h"

#include <stdlib.h>

METRIC(watch_change_count, COUNTER, "key changes recorded for watchers");

void kv__keep_change(struct kv_machine *machine, const struct kv_row_change *change,
                     const struct overlay_row *row, uint64_t number)
{
    if (number == 0) {
        return; /* deletes have no numbers yet: whoever wants to watch waits for them */
    }
    enum key_change_kind kind = change->kind != KV_ROW_DELETE ? KEY_PUT
                                : change->ended               ? KEY_EXPIRED
                                                              : KEY_DELETE;
    uint64_t now_ms = kv__shard_time(machine, change->shard);
    /* A transaction may still append to a key that has ended since it was locked: 0 would say that it stays. */
    uint64_t ttl_ms = row->end_ms == 0 ? 0 : row->end_ms > now_ms ? row->end_ms - now_ms : 1;
    uint64_t txn = change->txn != 0 ? change->txn : CHANGE_TXN_NONE;
    struct bytes value = change->ended ? change->value : row->value;
    if (MUTANT(watch_change_duplicated)) {
        struct kept_change copy = {
            .shard = change->shard, .kind = kind, .number = number, .key = change->key};
        change_log_add(machine->changes, &copy);
    }
    change_log_add(machine->changes, &(struct kept_change){.shard = change->shard,
                                                           .kind = kind,
                                                           .number = number,
                                                           .key = change->key,
                                                           .value = value,
                                                           .txn = txn,
                                                           .locked_ms = change->locked_ms,
                                                           .time_ms = machine->time_ms,
                                                           .stamp = machine->stamp,
                                                           .unix_ms = machine->unix_ms,
                                                           .ttl_ms = ttl_ms});
    metric_add(&watch_change_count, 1);
}

void kv__apply_keep(struct kv_machine *machine, const struct kv_command *command)
{
    bool keeps = command->number != 0;
    if (keeps) {
        atomic_fetch_add(&machine->keep_requests, 1);
        machine->table_dirty = true; /* so that keys_changed is called */
    }
    if (keeps == machine->keeps_changes) {
        return;
    }
    machine->keeps_changes = keeps;
    machine->table_dirty = true;
    if (keeps) {
        machine->store.ops->batch_put(machine->batch, key_keeps_changes(), BYTES_EMPTY);
    } else {
        machine->store.ops->batch_delete(machine->batch, key_keeps_changes());
        change_log_clear(machine->changes);
    }
    machine->batch_meta = true;
    log_event(LOG_INFO, "watch.keeps_changes", "keeps=%d", keeps);
}

void kv__publish_changes(struct kv_machine *machine)
{
    bool told = machine->keeps_changes && change_log_publish(machine->changes);
    if (machine->table_dirty) {
        told = told || machine->keeps_changes;
        kv__publish(machine);
    }
    if (told && machine->options.keys_changed != NULL) {
        machine->options.keys_changed(machine->options.context);
    }
}

struct change_log *kv_machine_changes(struct kv_machine *machine)
{
    return machine->changes;
}

uint64_t kv_machine_keep_requests(struct kv_machine *machine)
{
    return atomic_load(&machine->keep_requests);
}

/* ---- history of a migrating shard ---- */

enum { PACKED_CHANGE_OVERHEAD_BYTES_MAX = 7 * 10 + 1 };

/* False: the change does not fit, and nothing was appended. */
static bool pack_change(const struct kept_change *change, const struct kv_history_request *request,
                        struct buf *out)
{
    size_t size = PACKED_CHANGE_OVERHEAD_BYTES_MAX + change->key.size + change->value.size;
    if (out->size > 0 && out->size + size > request->bytes_max) {
        return false;
    }
    /* The time of an imported change may be before log time 0, modulo 2^64. */
    int64_t age_ms = (int64_t)(request->now_ms - change->time_ms);
    if (change->unix_ms != 0 && request->unix_ms != 0) { /* log time omits outages */
        age_ms = (int64_t)(request->unix_ms - change->unix_ms);
    }
    put_varint(out, change->number);
    put_u8(out, (uint8_t)change->kind);
    put_varint(out, age_ms > 0 ? (uint64_t)age_ms : 0);
    put_varint(out, change->ttl_ms);
    put_varint(out, change->txn);
    put_varint(out, change->locked_ms);
    put_sized(out, change->key);
    put_sized(out, change->value);
    return true;
}

/* False: malformed. */
static bool unpack_change(struct reader *reader, uint32_t shard, const struct kv_machine *machine,
                          struct kept_change *out)
{
    out->shard = shard;
    out->number = get_varint(reader);
    uint8_t kind = get_u8(reader);
    out->kind = (enum key_change_kind)kind;
    uint64_t age_ms = get_varint(reader);
    out->time_ms = machine->time_ms - age_ms;
    out->unix_ms = machine->unix_ms > age_ms ? machine->unix_ms - age_ms : 0;
    out->ttl_ms = get_varint(reader);
    out->txn = get_varint(reader);
    out->locked_ms = (uint32_t)get_varint(reader);
    out->key = get_sized(reader, KEY_BYTES_MAX);
    out->value = get_sized(reader, VALUE_BYTES_MAX);
    struct change_marker marker;
    return !reader->failed && out->number != 0 && out->key.size > 0 &&
           (kind == KEY_PUT || kind == KEY_DELETE || kind == KEY_EXPIRED ||
            (kind == KEY_MARKER &&
             change_marker_decode(out->number, out->key, out->value, &marker)));
}

int kv_history_read(struct kv_machine *machine, const struct kv_history_request *request,
                    struct kv_live_changes *out)
{
    buf_clear(&out->rows);
    int error = kv_live_check(machine, request->shard, request->number, request->to_group);
    if (error != 0) {
        return error;
    }
    /* Checked before the read: a shard's last changes are published before it is seen as frozen. */
    out->frozen = kv_move_check(machine, request->shard, request->number, request->to_group) == 0;
    out->end = false;
    out->to = change_log_newest(machine->changes, request->shard);
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    uint64_t after = request->after;
    bool fits = true;
    while (fits && !out->end) {
        change_log_export(machine->changes, request->shard, after, piece);
        out->end = piece->count == 0;
        for (uint32_t i = 0; fits && i < piece->count; i++) {
            fits = pack_change(&piece->changes[i], request, &out->rows);
            after = piece->changes[i].number;
        }
    }
    change_piece_release(piece);
    free(piece);
    if (out->rows.size > 0 && kv__gate_enter(machine) == 0) {
        kv__heard_step(machine, request->shard); /* so that the shard is not taken back meanwhile */
        kv__gate_leave(machine);
    }
    return 0;
}

int kv__apply_history(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    if (kv__pull_of(machine, command, answer) == NULL) {
        return 0;
    }
    struct kept_change change;
    for (struct reader reader = reader_of(command->rows); reader_left(&reader) > 0;) {
        if (!unpack_change(&reader, command->shard, machine, &change)) {
            *answer = ERR_PROTOCOL;
            return 0;
        }
    }
    kv__apply_keep(machine, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1});
    struct reader reader = reader_of(command->rows);
    while (reader_left(&reader) > 0 &&
           unpack_change(&reader, command->shard, machine, &change)) {
        change_log_import(machine->changes, &change);
    }
    return 0;
}
