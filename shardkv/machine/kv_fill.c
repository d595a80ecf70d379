/* Many rows at once, for a span of a shard's keys in which there is none: the leader makes a table of them, which goes
 * through the log, and which every store takes in as it is.
 *
 *   kv_fill_make    at the shard's version V: the span is empty; the rows get the versions V+1, V+2, ...
 *   kv__apply_fill  the shard is still at V, so the span is still empty: the table is taken in
 *
 * What is decided from the shard's record alone comes out the same after a crash. That matters, as the table and the
 * record are two writes: between them the store has the rows of a committed command, and nothing of what follows. That
 * command is the first to be applied again, and puts the same rows once more.
 *
 * Each replica stores the file beside its log and lets RocksDB ingest it through a hard link.
 * The data thus reaches each disk once, or twice while a view is open, and followers parse no
 * rows. A batch that meets a split, a merge or a new prefix falls back to puts, and the next one
 * follows the new bounds. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/metrics.h"
#include "base/mutant.h"
#include "proto/fill_rows.h"
#include "shardkv/machine/ranges/tombstones.h"

METRIC(fill_row_count, COUNTER, "rows restored by bulk load")

/* Nobody may need to hear of each change: who watches, who copies the shard, who has locked a key. */
static int check_shard(struct kv_machine *machine, uint32_t shard)
{
    const struct shard_record *record = kv__shard(machine, shard);
    int error = record == NULL ? ERR_WRONG_GROUP : kv__serves(machine, record);
    if (error != 0) {
        return error;
    }
    /* A command does not name its keys, so any fence stops it. */
    if (!shard_map_is_range(machine->map, shard) && !key_interval_is_empty(machine->map->fence)) {
        return ERR_SHARD_RANGE;
    }
    bool locks =
        shard < machine->txns.shard_count && (machine->txns.shards[shard].prepared != NULL ||
                                              machine->txns.shards[shard].reserved != NULL);
    return (machine->keeps_changes && !MUTANT(ingest_bypasses_watch)) ||
                   (record->noted_from != 0 && !MUTANT(ingest_bypasses_migration)) || locks ||
                   record->tombstones != NULL
               ? ERR_UNSUPPORTED
               : 0;
}

/* Increases whenever the shard may have lost keys: with a migration, a transfer or a new ordered prefix. */
static uint64_t layout_number(struct kv_machine *machine, uint32_t shard)
{
    return kv__shard(machine, shard)->number + machine->map->prefix_count;
}

/* ---- the log's side ---- */

size_t kv__attached_bytes(struct bytes payload)
{
    struct kv_command command;
    bool fills = payload.size > 0 &&
                 (kv_command_is_fill(payload.data[0]) || payload.data[0] == KV_COMMAND_CHUNK_SST) &&
                 kv_command_decode(payload, &command) == 0;
    return fills ? command.rows.size : 0;
}

int kv__apply_fill(struct kv_machine *machine, const struct kv_command *command,
                   const struct sm_command *of, int *answer)
{
    *answer = check_shard(machine, command->shard);
    if (*answer != 0) {
        return 0;
    }
    struct shard_record *record = kv__shard(machine, command->shard);
    if (layout_number(machine, command->shard) != command->number ||
        (record->version != command->until && !MUTANT(ingest_overwrites_newer_write))) {
        *answer = ERR_VERSION_MISMATCH;
        return 0;
    }
    const struct store_table table = {.bytes = command->rows, .file = of->attachment};
    key_gaps_clear(machine->gaps);
    key_index_reset_shard(&machine->key_index, command->shard);
    int error = machine->store.ops->table_take(machine->store.store, &table);
    record->version += command->row_count;
    tombstones_clear(&record->delete_intents);
    kv__barriers_note_fill(machine, command->shard);
    kv__sample_fill(machine, command);
    kv__shard_touch(machine, command->shard);
    if (command->row_count > FILL_BYTES_MAX) { /* a floor, below level 0.3: no table has so many */
        kv__floor_log_raise(command->shard, command->until, record->version);
    } else {
        metric_add(&fill_row_count, command->row_count);
    }
    return error;
}

/* ---- the leader's side ---- */

/* Also rows that have expired: their ends are filed, and would take the new ones along. */
static struct store_iterator *open_span(struct kv_machine *machine, const struct fill_rows *rows)
{
    struct store_key from;
    struct store_key to;
    key_of_data(kv__data_shard(machine, rows->shard), rows->first_key, &from);
    key_of_data(kv__data_shard(machine, rows->shard), rows->last_key, &to);
    if (!MUTANT(ingest_overwrites_last_key)) {
        to.data[to.size++] = 0;
    }
    return machine->store.ops->iterator_create(machine->store.store, NULL, store_key_view(&from),
                                               store_key_view(&to));
}

static int check_empty(struct kv_machine *machine, const struct fill_rows *rows)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_iterator *iterator = open_span(machine, rows);
    int error = ops->iterator_valid(iterator) ? ERR_EXISTS : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

struct table_rows {
    struct reader reader;
    uint32_t data_shard;
    uint64_t version; /* of the row before */
    struct store_key key;
    struct buf value;
};

/* store_next_row_fn */
static bool next_row(void *context, struct store_row *out)
{
    struct table_rows *rows = context;
    struct fill_row row;
    if (!fill_rows_next(&rows->reader, &row)) {
        return false;
    }
    key_of_data(rows->data_shard, row.key, &rows->key);
    buf_clear(&rows->value);
    data_row_encode((struct data_row){.version = ++rows->version, .value = row.value},
                    &rows->value);
    *out = (struct store_row){.key = store_key_view(&rows->key), .value = buf_view(&rows->value)};
    return true;
}

/* Encodes only the sampled rows, with the versions that next_row gives them. */
static struct sample_sums sample_rows(const struct kv_machine *machine,
                                      const struct fill_rows *rows, uint64_t version)
{
    struct sample_sums sums = {0};
    struct reader reader = reader_of(rows->packed);
    struct buf stored = {0};
    struct fill_row row;
    while (fill_rows_next(&reader, &row)) {
        version++;
        if (kv__is_sampled(machine, overlay_key_hash(rows->shard, row.key))) {
            struct store_key key;
            key_of_data(kv__data_shard(machine, rows->shard), row.key, &key);
            buf_clear(&stored);
            data_row_encode((struct data_row){.version = version, .value = row.value}, &stored);
            sample_sums_add(&sums, kv__sample_of_row(machine, rows->shard, store_key_view(&key),
                                                     buf_view(&stored)));
        }
    }
    buf_deinit(&stored);
    return sums;
}

/* The map may have changed since fill_rows_check. Needs the apply lock. */
static int check_bounds(struct kv_machine *machine, const struct fill_rows *rows)
{
    struct key_interval keys = kv__copy(machine, rows->shard).keys;
    bool fits = rows->prefix_count == machine->map->prefix_count &&
                key_interval_has(keys, rows->first_key) && key_interval_has(keys, rows->last_key);
    return fits ? 0 : ERR_SHARD_RANGE;
}

/* With the gate entered. */
static int make_command(struct kv_machine *machine, const struct fill_rows *rows, struct buf *out,
                        uint64_t *version)
{
    struct kv_command command = {
        .kind = KV_COMMAND_FILL, .shard = rows->shard, .row_count = rows->count};
    kv__apply_lock(machine);
    int error = check_shard(machine, rows->shard);
    error = error != 0 ? error : check_bounds(machine, rows);
    if (error == 0) {
        command.number = layout_number(machine, rows->shard);
        command.until = kv__shard(machine, rows->shard)->version;
        command.kind = machine->scrub.samples_enabled ? KV_COMMAND_FILL_SAMPLED : KV_COMMAND_FILL;
    }
    kv__apply_unlock(machine);
    *version = command.until;
    error = error != 0 ? error : check_empty(machine, rows);
    if (error != 0) {
        return error;
    }
    if (command.kind == KV_COMMAND_FILL_SAMPLED) {
        command.sample =
            (struct key_sample){KEY_SAMPLE_TRACKED, sample_rows(machine, rows, command.until)};
    }
    struct table_rows table = {.reader = reader_of(rows->packed),
                               .data_shard = kv__data_shard(machine, rows->shard),
                               .version = command.until};
    kv_command_encode(&command, out); /* the table is its end */
    error = machine->store.ops->table_make(machine->store.store, next_row, &table, out);
    buf_deinit(&table.value);
    return error;
}

int kv_fill_make(struct kv_machine *machine, const struct fill_rows *rows, struct buf *command,
                 uint64_t *version)
{
    int error = kv__gate_enter(machine);
    if (error == 0) {
        error = make_command(machine, rows, command, version);
        kv__gate_leave(machine);
    }
    return error;
}

static bool is_row(const struct store_ops *ops, const struct store_iterator *iterator,
                   const struct blob *tombstones, struct fill_row wanted)
{
    struct bytes key = ops->iterator_key(iterator);
    struct data_row row;
    return bytes_equal(bytes_of(key.data + KEY_PREFIX_BYTES, key.size - KEY_PREFIX_BYTES),
                       wanted.key) &&
           data_row_decode(ops->iterator_value(iterator), &row) == 0 && row.end_ms == 0 &&
           bytes_equal(row.value, wanted.value) &&
           !tombstones_hide(tombstones, wanted.key, row.version);
}

int kv_fill_compare(struct kv_machine *machine, const struct fill_rows *rows, bool *same)
{
    const struct store_ops *ops = machine->store.ops;
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    kv__apply_lock(machine); /* an apply publishes its table last */
    struct kv_table *table = kv_machine_table(machine);
    kv__apply_unlock(machine);
    struct store_iterator *iterator = open_span(machine, rows);
    struct reader reader = reader_of(rows->packed);
    struct fill_row row;
    *same = table->map != NULL;
    while (*same && fill_rows_next(&reader, &row)) {
        *same = ops->iterator_valid(iterator) &&
                is_row(ops, iterator, table->shards[shard_map_find(table->map, row.key)].tombstones,
                       row);
        if (*same) {
            ops->iterator_next(iterator);
        }
    }
    error = ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    kv_table_unref(table);
    kv__gate_leave(machine);
    return error;
}
