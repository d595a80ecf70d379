/* See kv_ingest.h. */
#include "shardkv/machine/migration/kv_ingest.h"

#include "base/codec.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/migration/move_rows.h"

uint64_t kv_ingest_bytes_max(struct kv_machine *machine)
{
    const struct store *store = &machine->store;
    return store->ops->write_bytes_max != NULL ? store->ops->write_bytes_max(store->store)
                                               : UINT64_MAX;
}

static void add_row(struct kv_command *totals, struct bytes key, struct bytes value)
{
    totals->row_count++;
    totals->row_bytes += key.size + value.size;
    totals->checksum += move_row_hash(key, value);
}

/* Validates the rows of `command`, and collects their totals and expiry times. */
static int summarize(struct shard_copy copy, struct kv_command *command, struct buf *expiries)
{
    struct reader reader = reader_of(command->rows);
    struct bytes last = command->after_row;
    struct bytes key;
    struct bytes value;
    int error = 0;
    while ((error = move_row_next(&reader, &key, &value)) == 0) {
        struct store_key store_key;
        struct data_row row;
        if (key.data[0] != KEY_SPACE_DATA || bytes_compare(key, last) <= 0 ||
            !shard_copy_row(copy, key, &store_key) || data_row_decode(value, &row) != 0) {
            return ERR_PROTOCOL;
        }
        if (row.end_ms != 0) {
            put_u64(expiries, row.end_ms);
            put_sized(expiries, bytes_of(key.data + 1, key.size - 1));
        }
        add_row(command, key, value);
        last = key;
    }
    bool complete = error == ERR_NOT_FOUND && bytes_equal(last, command->last_row);
    return complete && command->row_count > 0 ? 0 : ERR_PROTOCOL;
}

struct chunk_rows {
    struct reader reader;
    uint32_t data_shard;
    struct store_key key;
};

/* store_next_row_fn */
static bool next_row(void *context, struct store_row *out)
{
    struct chunk_rows *rows = context;
    struct bytes key;
    struct bytes value;
    if (move_row_next(&rows->reader, &key, &value) != 0) {
        return false;
    }
    bool valid = key_of_row(rows->data_shard, key, &rows->key);
    ASSERT(valid);
    *out = (struct store_row){.key = store_key_view(&rows->key), .value = value};
    return true;
}

int kv_ingest_make(struct kv_machine *machine, const struct kv_command *chunk, struct buf *out)
{
    ASSERT(chunk->kind == KV_COMMAND_CHUNK);
    struct kv_command command = *chunk;
    struct buf expiries = {0};
    struct kv_table *table = kv_machine_table(machine);
    int error = summarize(kv__copy_of(machine, chunk->shard, table->shards[chunk->shard].bounds),
                          &command, &expiries);
    kv_table_unref(table);
    error = error != 0 ? error : kv__gate_enter(machine);
    if (error == 0) {
        struct chunk_rows rows = {.reader = reader_of(chunk->rows),
                                  .data_shard = kv__data_shard(machine, chunk->shard)};
        command.kind = KV_COMMAND_CHUNK_SST;
        command.expiries = buf_view(&expiries);
        command.rows = BYTES_EMPTY; /* the file is appended in place */
        kv_command_encode(&command, out);
        error = machine->store.ops->table_make(machine->store.store, next_row, &rows, out);
        kv__gate_leave(machine);
    }
    buf_deinit(&expiries);
    return error;
}

/* Leaves *out unchanged if `row_key` is empty. */
static void key_after(uint32_t shard, struct bytes row_key, struct store_key *out)
{
    if (row_key.size > 0 && key_of_row(shard, row_key, out)) {
        out->data[out->size++] = 0;
    }
}

/* False once the copy is canceled or restarted, which deletes its rows. */
static bool is_in_progress(struct kv_machine *machine, const struct kv_command *command)
{
    struct kv_table *table = kv_machine_table(machine);
    const struct shard_record *record = &table->shards[command->shard];
    bool in_progress = record->state == SHARD_PULLING && record->live && !record->clearing;
    kv_table_unref(table);
    return in_progress;
}

int kv_ingest_verify(struct kv_machine *machine, const struct kv_command *command, bool *intact)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_key from;
    struct store_key to;
    struct kv_table *table = kv_machine_table(machine);
    shard_copy_range(kv__copy_of(machine, command->shard, table->shards[command->shard].bounds),
                     KEY_SPACE_DATA, &from, &to);
    kv_table_unref(table);
    key_after(kv__data_shard(machine, command->shard), command->after_row, &from);
    key_after(kv__data_shard(machine, command->shard), command->last_row, &to);
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    struct kv_command found = {0};
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&from), store_key_view(&to));
    for (; ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
        struct store_key key;
        row_key_of(ops->iterator_key(iterator), &key);
        add_row(&found, store_key_view(&key), ops->iterator_value(iterator));
    }
    error = ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    kv__gate_leave(machine);
    bool same = found.row_count == command->row_count && found.row_bytes == command->row_bytes &&
                found.checksum == command->checksum;
    *intact = same || !is_in_progress(machine, command);
    return error;
}
