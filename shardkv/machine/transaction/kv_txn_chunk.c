/* PREPARE, FINISH and CANCEL of a large transaction in one shard (proto/transaction.h). Apply
 * thread. Functions return the store's error.
 *
 * PREPARE stores a chunk and locks its keys. FINISH reads the first chunk back, applies it and
 * unlocks its keys. The other chunks stay locked, so a reader that sees one change finds every other
 * key changed or locked.
 *
 * FINISH cannot be refused, so a replica counts prepared chunks twice against its free space. A
 * chunk that does not fit fails the transaction at once. BEGIN and each PREPARE count toward a
 * rate limit. Prepared chunks count toward a storage limit. Chunks and leases migrate only to a
 * group of version 0.4. They do not count toward the limits of small transactions. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/metrics.h"
#include "proto/command.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"
#include "shardkv/machine/transaction/txn_chunks.h"

#include <stdlib.h>

METRIC(txn_chunk_prepared_count, COUNTER, "chunks of large transactions prepared");

/* Resolving makes steps longer, and the row must still fit into a chunk of a migration. */
enum { RESOLVED_BYTES_MAX = TXN_CHUNK_BYTES_MAX + KEY_BYTES_MAX };
static_assert(RESOLVED_BYTES_MAX + 2 * KEY_BYTES_MAX < MOVE_ROWS_BYTES_MAX, "a row can migrate");

/* Sets result->error unless the chunk is the next one, and its locks fit. */
static void admit(const struct kv_machine *machine, const struct txn_entry *own,
                  const struct txn_part *part, struct op_result *result)
{
    if (own == NULL) {
        result->error = part->chunk == 0 ? 0 : ERR_NOT_FOUND;
    } else if (own->chunks == NULL ||
               part->chunk != own->chunks->list.items[own->chunks->list.count - 1].index + 1) {
        result->error = kv_txns_misplaced(machine, own->shard);
    }
    if (result->error == 0 && !txn_table_admits_chunk(&machine->txns, part)) {
        *result = (struct op_result){.error = ERR_NOT_FOUND, .version = RESULT_NO_LOCK_MEMORY};
    }
}

static void add_chunk(struct kv_machine *machine, uint32_t shard, const struct txn_chunk_row *row)
{
    struct txn_table *txns = &machine->txns;
    struct txn_entry *entry = txn_table_add_chunk(txns, machine->shard_count, shard, row);
    struct buf encoded = {0};
    txn_chunk_row_encode(row, &encoded);
    struct blob *value = blob_take_buf(&encoded);
    struct store_key key;
    txn_chunk_key(shard, entry->id, row->part.chunk, &key);
    kv__txn_row_put(machine, store_key_view(&key), blob_view(value));

    struct txn_chunk *chunk = &entry->chunks->list.items[entry->chunks->list.count - 1];
    chunk->unwritten = blob_view(value);
    chunk->sweep = txns->sweep_count;
    txn_table_hold(txns, value);
    machine->overlay.copied_bytes += chunk->unwritten.size;

    struct txn_entry added = *entry; /* the barriers have seen the other locks */
    added.steps += entry->step_count - chunk->lock_count;
    added.step_count = chunk->lock_count;
    kv__barriers_note_txn(machine, &added, TXN_PREPARE);
    metric_add(&txn_chunk_prepared_count, 1);
}

int kv__chunk_prepare(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                      struct op_result *result)
{
    const struct txn_entry *own =
        txn_table_find(&machine->txns, op->shard, TXN_ROLE_PREPARED, part->id);
    admit(machine, own, part, result);
    if (result->error != 0) {
        return 0;
    }
    struct txn_chunk_row row = {.since_ms = machine->time_ms,
                                .judged_ms = kv__shard_time(machine, op->shard),
                                .part = *part};
    /* A restart takes the user from the first remaining chunk, so all chunks must have the same. */
    row.part.user = own != NULL ? own->part.user : part->user;
    struct buf resolved = {0};
    int error = kv__txn_judge_chunk(machine, op, &row, &resolved, result);
    if (resolved.size > RESOLVED_BYTES_MAX) {
        result->error = ERR_TOO_LARGE;
    }
    if (error == 0 && result->error == 0) {
        row.part.steps = buf_view(&resolved);
        add_chunk(machine, op->shard, &row);
    }
    buf_deinit(&resolved);
    return error;
}

/* *value lives until the overlay is written. */
static int read_row(struct kv_machine *machine, const struct txn_chunk *chunk, struct bytes key,
                    struct bytes *value)
{
    if (chunk->unwritten.size > 0 && chunk->sweep == machine->txns.sweep_count) {
        *value = chunk->unwritten;
        return 0;
    }
    struct store_value stored;
    int error = machine->store.ops->get(machine->store.store, NULL, key, &stored);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? ERR_CORRUPT : error;
    }
    struct blob *copy = blob_copy(stored.bytes);
    machine->store.ops->value_release(machine->store.store, &stored);
    *value = blob_view(copy);
    txn_table_hold(&machine->txns, copy);
    machine->overlay.copied_bytes += value->size; /* bounds a batch of many short FINISH commands */
    return 0;
}

static int apply_row(struct kv_machine *machine, const struct txn_entry *entry, struct bytes value,
                     struct op_result *result)
{
    struct txn_chunk_row row;
    int error = txn_chunk_row_decode(value, &row);
    if (error != 0) {
        return error;
    }
    struct txn_entry chunk = *entry;
    chunk.since_ms = row.since_ms;
    chunk.number = row.judged_ms;
    chunk.steps = mem_alloc(TXN_STEPS_MAX * sizeof(*chunk.steps));
    error = txn_read(row.part.steps, chunk.steps, &chunk.step_count) == 0 ? 0 : ERR_CORRUPT;
    if (error == 0) {
        machine->judged_ms = row.judged_ms;
        error = kv__txn_make(machine, &chunk, result);
        machine->judged_ms = 0;
        kv__barriers_note_txn(machine, &chunk, TXN_FINISH);
    }
    result->version = row.part.reports_version ? result->version : 0;
    free(chunk.steps);
    return error;
}

int kv__chunk_finish(struct kv_machine *machine, struct txn_entry *entry, struct op_result *result)
{
    const struct txn_chunks *chunks = entry->chunks;
    const struct txn_chunk *chunk = &chunks->list.items[chunks->first];
    struct store_key key;
    struct bytes value;
    txn_chunk_key(entry->shard, entry->id, chunk->index, &key);
    int error = read_row(machine, chunk, store_key_view(&key), &value);
    error = error != 0 ? error : apply_row(machine, entry, value, result);
    if (error != 0) {
        return error;
    }
    machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
    machine->batch_meta = true;
    atomic_fetch_add(&machine->finished_bytes, chunk->step_bytes);
    if (chunks->first + 1 == chunks->list.count) {
        txn_table_remove(&machine->txns, entry);
    } else {
        txn_table_remove_chunk(&machine->txns, entry);
        result->version |= RESULT_MORE_CHUNKS;
    }
    return 0;
}

void kv__chunks_cancel(struct kv_machine *machine, struct txn_entry *entry)
{
    const struct txn_chunks *chunks = entry->chunks;
    for (size_t i = chunks->first; i < chunks->list.count; i++) {
        struct store_key key;
        txn_chunk_key(entry->shard, entry->id, chunks->list.items[i].index, &key);
        machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
    }
    machine->batch_meta = true;
    txn_table_remove(&machine->txns, entry);
}

int kv__chunks_move(struct kv_machine *machine, struct txn_entry *entry, uint32_t to)
{
    for (size_t i = entry->chunks->first; i < entry->chunks->list.count; i++) {
        struct txn_chunk *chunk = &entry->chunks->list.items[i];
        struct store_key key;
        struct bytes value;
        txn_chunk_key(entry->shard, entry->id, chunk->index, &key);
        int error = read_row(machine, chunk, store_key_view(&key), &value);
        if (error != 0) {
            return error;
        }
        machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
        txn_chunk_key(to, entry->id, chunk->index, &key);
        kv__txn_row_put(machine, store_key_view(&key), value);
        chunk->unwritten = value;
        chunk->sweep = machine->txns.sweep_count;
    }
    txn_table_move(&machine->txns, machine->shard_count, entry, to);
    return 0;
}

uint64_t kv_machine_promised_bytes(struct kv_machine *machine)
{
    return atomic_load_explicit(&machine->promised_bytes, memory_order_relaxed);
}

static uint64_t step_put_bytes(const struct txn_entry *entry, struct bytes prefix)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < entry->step_count; i++) {
        const struct txn_step *step = &entry->steps[i];
        if (txn_step_writes(step) && step->kind != TXN_DELETE &&
            bytes_has_prefix(step->key, prefix)) {
            bytes += step->key.size + step->value.size;
        }
    }
    return bytes;
}

uint64_t kv_machine_prepared_bytes(struct kv_machine *machine, uint32_t shard, struct bytes prefix)
{
    uint64_t bytes = 0;
    kv__apply_lock(machine);
    const struct txn_entry *entry =
        txn_table_has(&machine->txns, shard) ? machine->txns.shards[shard].prepared : NULL;
    for (; entry != NULL; entry = entry->next) {
        bytes += entry->chunks != NULL ? txn_chunks_put_bytes(entry->chunks, prefix)
                                       : step_put_bytes(entry, prefix);
    }
    kv__apply_unlock(machine);
    return bytes;
}

uint64_t kv_machine_finished_bytes(struct kv_machine *machine)
{
    return atomic_load_explicit(&machine->finished_bytes, memory_order_relaxed);
}
