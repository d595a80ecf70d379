/* A shard's life, the destination's part: chunks and Install. Apply thread.
 *
 * A chunk is taken when it continues exactly where the pull stands: same config, same generation,
 * its `after_row` is our last row. Anything else is late or doubled and changes nothing. A chunk is
 * judged whole before any of it is put.
 *
 * An Install whose numbers are not the source's does not install: it begins the next generation,
 * whose first work is to delete, step by step, what the former one put. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "shardkv/machine/migration/move_rows.h"
#include "shardkv/machine/request/kv_requests.h"

#include <inttypes.h>

METRIC(move_rows_count, COUNTER, "rows received in shard migrations");
METRIC(move_bytes, COUNTER, "bytes of rows received in shard migrations");
METRIC(move_ingested_count, COUNTER, "SST files ingested in shard migrations");
METRIC(move_installed_count, COUNTER, "shards installed");
METRIC(move_restart_count, COUNTER, "shard copies restarted after a checksum mismatch");

struct chunk_sum {
    uint64_t rows;
    uint64_t bytes;
    uint64_t checksum;
    uint64_t sessions;
    uint64_t version; /* of the counter's row; 0: it was not there */
    uint64_t time_ms; /* the same: the shard's; 0: no row of it has an end */
    bool rows_end;    /* rows may have one: every replica of this group can read them */
    struct bytes last_row;
};

static bool data_row_is_valid(struct bytes value, bool rows_end)
{
    struct data_row row;
    return data_row_decode(value, &row) == 0 && (row.end_ms == 0 || rows_end);
}

static bool session_row_is_valid(struct bytes value)
{
    struct session session;
    session_init(&session);
    int error = session_decode(value, &session);
    session_deinit(&session);
    return error == 0;
}

static bool version_row_read(struct bytes key, struct bytes value, struct chunk_sum *sum)
{
    struct reader reader = reader_of(value);
    sum->version = get_varint(&reader);
    if (sum->rows_end && reader_left(&reader) > 0) {
        sum->time_ms = get_varint(&reader);
    }
    return key.size == 1 && reader_done(&reader);
}

static bool row_judge(struct shard_copy copy, struct bytes key, struct bytes value,
                      struct chunk_sum *sum)
{
    struct store_key store_key;
    switch (key.data[0]) {
    case KEY_SPACE_DATA:
        return shard_copy_row(copy, key, &store_key) && data_row_is_valid(value, sum->rows_end);
    case KEY_SPACE_SESSION:
        if (request_row_number(key) != 0) {
            return kv__request_row_is_valid(value);
        }
        sum->sessions++;
        return shard_copy_row(copy, key, &store_key) && session_row_is_valid(value);
    case KEY_SPACE_TXN:
        return shard_copy_row(copy, key, &store_key) &&
               txn_row_is_valid(store_key_view(&store_key), value);
    case ROW_SPACE_VERSION:
        return version_row_read(key, value, sum);
    default:
        return false;
    }
}

/* Everything that could be wrong with the rows, before any is put. `keys_only`: a piece of a live copy, whose
 * last one may be empty. */
static int chunk_judge(const struct kv_machine *machine, const struct kv_command *command,
                       bool keys_only, struct chunk_sum *sum)
{
    const struct shard_copy copy = kv__copy(machine, command->shard);
    *sum = (struct chunk_sum){.last_row = command->after_row, .rows_end = machine->rows_end};
    struct reader reader = reader_of(command->rows);
    struct bytes key;
    struct bytes value;
    int error = 0;
    while ((error = move_row_next(&reader, &key, &value)) == 0) {
        if (bytes_compare(key, sum->last_row) <= 0 || !row_judge(copy, key, value, sum)) {
            return ERR_PROTOCOL;
        }
        sum->last_row = key;
        if (request_row_number(key) != 0) {
            continue; /* not in the totals: the source may expire it during the copy */
        }
        sum->rows++;
        sum->bytes += key.size + value.size;
        sum->checksum += move_row_hash(key, value);
    }
    bool keys = sum->last_row.size == 0 || sum->last_row.data[0] == KEY_SPACE_DATA;
    bool enough = command->rows.size > 0 || (keys_only && command->end);
    if (error != ERR_NOT_FOUND || !enough || (keys_only && !keys) ||
        !bytes_equal(sum->last_row, command->last_row)) {
        return ERR_PROTOCOL;
    }
    return 0;
}

static void file_end_of(struct kv_machine *machine, uint32_t shard, struct bytes row_key,
                        struct bytes value)
{
    struct data_row row;
    int error = data_row_decode(value, &row);
    ASSERT(error == 0); /* judged before */
    kv__file_end(machine, shard, bytes_of(row_key.data + 1, row_key.size - 1), 0, row.end_ms);
}

/* Its owner's time begins anew, by this group's clock. Gives the row as it is to be stored. */
static struct bytes take_txn(struct kv_machine *machine, const struct store_key *key,
                             struct bytes value, uint64_t time_ms)
{
    int error =
        txn_table_load(&machine->txns, machine->shard_count, store_key_view(key), value, time_ms);
    ASSERT(error == 0);                      /* judged before */
    atomic_store(&machine->txns_told, true); /* the table is published with this chunk */
    buf_clear(&machine->scratch);
    put_u64(&machine->scratch, time_ms);
    buf_append(&machine->scratch, value.data + sizeof(uint64_t), value.size - sizeof(uint64_t));
    return buf_view(&machine->scratch);
}

static void chunk_put(struct kv_machine *machine, const struct kv_command *command,
                      uint64_t time_ms)
{
    struct reader reader = reader_of(command->rows);
    struct bytes key;
    struct bytes value;
    const struct shard_copy copy = kv__copy(machine, command->shard);
    while (move_row_next(&reader, &key, &value) == 0) {
        struct store_key store_key;
        if (request_row_number(key) != 0) {
            kv__request_import(machine, command->shard,
                               (struct store_row){.key = key, .value = value}, time_ms);
            continue;
        }
        if (!shard_copy_row(copy, key, &store_key)) {
            continue; /* the counter's row: in the record */
        }
        if (key.data[0] == KEY_SPACE_SESSION) {
            buf_clear(&machine->scratch);
            int error = move_session_unpack(value, time_ms, &machine->scratch);
            ASSERT(error == 0); /* judged before */
            value = buf_view(&machine->scratch);
        } else if (key.data[0] == KEY_SPACE_TXN) {
            value = take_txn(machine, &store_key, value, time_ms);
        } else {
            file_end_of(machine, command->shard, key, value);
        }
        key_gaps_put(machine->gaps, store_key_view(&store_key));
        machine->store.ops->batch_put(machine->batch, store_key_view(&store_key), value);
    }
    machine->batch_rows = true;
}

struct shard_record *kv__pull_of(struct kv_machine *machine, const struct kv_command *command,
                                 int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    *answer = 0;
    if (record == NULL) {
        *answer = ERR_SHARD_RANGE;
        return NULL;
    }
    bool current =
        record->state == SHARD_PULLING &&
        (record->number == command->number || MUTANT(chunk_of_old_config_accepted)) &&
        (record->generation == command->generation || MUTANT(chunk_of_old_attempt_accepted)) &&
        !record->clearing && !shard_record_is_given_up(record);
    if (!current) {
        *answer = ERR_EXISTS; /* an old driver's, or one that came twice: nothing to do */
        return NULL;
    }
    return record;
}

int kv__apply_chunk(struct kv_machine *machine, const struct kv_command *command, uint64_t time_ms,
                    int *answer)
{
    struct shard_record *record = kv__pull_of(machine, command, answer);
    if (record == NULL) {
        return 0;
    }
    if (record->complete || (!bytes_equal(command->after_row, shard_record_last_row(record)) &&
                             !MUTANT(duplicate_chunk_accepted))) {
        *answer = ERR_EXISTS;
        return 0;
    }
    bool keys_only = record->live && !shard_record_has_all_keys(record);
    struct chunk_sum sum;
    *answer = chunk_judge(machine, command, keys_only, &sum);
    if (*answer != 0) {
        return 0;
    }
    chunk_put(machine, command, time_ms);
    record->rows += sum.rows;
    record->bytes += sum.bytes;
    record->checksum += sum.checksum;
    record->session_count += sum.sessions;
    if (sum.version > record->version) {
        record->version = sum.version;
    }
    if (sum.time_ms != 0) { /* the shard's time goes on from where it stood when it froze */
        record->clock_ahead_ms = MUTANT(shard_clock_not_migrated) ? 0 : sum.time_ms - time_ms;
    }
    record->complete = command->end && !keys_only;
    shard_record_set_last_row(record,
                              command->end && keys_only ? shard_record_keys_end() : sum.last_row);
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    metric_add(&move_rows_count, sum.rows);
    metric_add(&move_bytes, sum.bytes);
    return 0;
}

static bool expiries_are_valid(const struct kv_machine *machine, struct bytes expiries)
{
    struct reader reader = reader_of(expiries);
    while (machine->rows_end && !reader.failed && reader_left(&reader) > 0) {
        (void)get_u64(&reader);
        (void)get_sized(&reader, KEY_BYTES_MAX);
    }
    return reader_done(&reader);
}

/* The file and the record are two writes. After a crash between them, this command is the first to
 * be replayed, and ingests the same rows again. */
int kv__apply_chunk_sst(struct kv_machine *machine, const struct kv_command *command,
                        const struct sm_command *of, int *answer)
{
    struct shard_record *record = kv__pull_of(machine, command, answer);
    if (record == NULL) {
        return 0;
    }
    if (!record->live || shard_record_has_all_keys(record) ||
        !bytes_equal(command->after_row, shard_record_last_row(record))) {
        *answer = ERR_EXISTS;
        return 0;
    }
    if (!expiries_are_valid(machine, command->expiries)) {
        *answer = ERR_PROTOCOL;
        return 0;
    }
    const struct store_table table = {.bytes = command->rows, .file = of->attachment};
    key_gaps_clear(machine->gaps);
    int error = machine->store.ops->table_take(machine->store.store, &table);
    if (error != 0) {
        return error;
    }
    for (struct reader reader = reader_of(command->expiries); reader_left(&reader) > 0;) {
        uint64_t end_ms = get_u64(&reader);
        kv__file_end(machine, command->shard, get_sized(&reader, KEY_BYTES_MAX), 0, end_ms);
    }
    record->rows += command->row_count;
    record->bytes += command->row_bytes;
    record->checksum += command->checksum;
    shard_record_set_last_row(record, command->end ? shard_record_keys_end() : command->last_row);
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    metric_add(&move_rows_count, command->row_count);
    metric_add(&move_bytes, command->row_bytes);
    metric_add(&move_ingested_count, 1);
    if (command->after_row.size == 0) {
        log_event(LOG_INFO, "move.ingesting", "shard=%u source=%" PRIu64, (unsigned)command->shard,
                  record->peer_group);
    }
    return 0;
}

static void restart(struct kv_machine *machine, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    shard_record_restart(record);
    record->clearing = !MUTANT(failed_copy_keeps_rows);
    kv__shard_touch(machine, shard);
    machine->table_dirty = true;
    metric_add(&move_restart_count, 1);
    log_event(LOG_WARN, "move.restarted", "shard=%u config=%" PRIu64 " generation=%" PRIu64,
              (unsigned)shard, record->number, record->generation);
}

/* So that the source is told to drop, whatever becomes of this process and of later configs. */
static void remember_drop(struct kv_machine *machine, uint32_t shard,
                          const struct shard_record *record)
{
    const struct config_group *source =
        config_find_group(config_share_get(machine->config), record->peer_group);
    struct config_group unknown = {.id = record->peer_group};
    struct buf packed = {0};
    pending_source_encode(source == NULL ? &unknown : source, &packed);
    struct store_key key;
    key_of_pending(shard, record->number, &key);
    machine->store.ops->batch_put(machine->batch, store_key_view(&key), buf_view(&packed));
    machine->batch_meta = true;
    kv__pending_add(machine, shard, record->number, blob_take_buf(&packed));
}

int kv__apply_pull_anew(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    const struct shard_record *record = kv__pull_of(machine, command, answer);
    if (record != NULL && record->live && !record->complete) {
        restart(machine, command->shard);
    }
    return 0;
}

int kv__apply_install(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__pull_of(machine, command, answer);
    if (record == NULL) {
        return 0;
    }
    if (!record->complete && !MUTANT(install_before_last_chunk)) {
        *answer = ERR_BUSY;
        return 0;
    }
    if (record->rows != command->row_count || record->bytes != command->row_bytes ||
        (record->checksum != command->checksum && !MUTANT(install_ignores_checksum))) {
        log_event(LOG_WARN, "move.mismatch",
                  "shard=%u config=%" PRIu64 " rows=%" PRIu64 " expected_rows=%" PRIu64,
                  (unsigned)command->shard, record->number, record->rows, command->row_count);
        restart(machine, command->shard);
        *answer = ERR_CORRUPT;
        return 0;
    }
    remember_drop(machine, command->shard, record);
    if (command->kind == KV_COMMAND_INSTALL_CLOCK) {
        kv__set_shard_clock(machine, command);
    }
    struct shard_record serving = {
        .state = SHARD_SERVING,
        .number = record->number,
        .version = MUTANT(versions_restart_after_migration) ? 0 : record->version,
        .session_count = record->session_count,
        .requests = record->requests,
        .bounds = blob_ref(record->bounds),
        .clock_ahead_ms = record->clock_ahead_ms,
        .first_end_ms = record->first_end_ms,
        /* The source's sample, not one of the rows received: a loss at the source stays visible. */
        .sample = command->sample,
    };
    metric_add(&move_installed_count, 1);
    log_event(LOG_INFO, "shard.installed",
              "shard=%u config=%" PRIu64 " source=%" PRIu64 " rows=%" PRIu64 " bytes=%" PRIu64,
              (unsigned)command->shard, record->number, record->peer_group, record->rows,
              record->bytes);
    shard_record_clear(record);
    *record = serving;
    key_index_reset_shard(&machine->key_index, command->shard);
    kv__suspect_shard(machine, command->shard);
    kv__sample_start_if_unwritten(machine, command->shard);
    if (!MUTANT(migrated_shard_reuses_versions)) {
        kv__floor_shard_served(machine, command->shard);
    }
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    return 0;
}
