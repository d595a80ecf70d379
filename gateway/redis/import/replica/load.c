/* A snapshot becomes four concurrent batches of RESTOREs. A value above 32 MiB, or too large for
 * the gateway's memory, becomes ordinary commands. If the target has data, the importer keeps 8
 * bytes for each key to find those that have vanished. */
#include "gateway/redis/import/replica/load.h"

#include "base/assert.h"
#include "base/clock.h"
#include "gateway/redis/commands/arguments.h"

#include <inttypes.h>
#include <xxhash.h>

#define PROGRESS_NS (10 * NS_PER_S)

static uint64_t hash_key(const struct snapshot_load *load, uint32_t db, struct bytes key)
{
    return XXH3_64bits_withSeed(key.data, key.size, XXH64(&db, sizeof(db), load->started_ns));
}

/* The writer's batch must be empty. */
static void resend_oversized(struct snapshot_load *load)
{
    struct buf *restores = &load->writer->oversized;
    for (struct reader reader = reader_of(buf_view(restores)); reader_left(&reader) > 0;) {
        struct batch_command command = batch_next(&reader);
        struct rdb_record record = {.db = command.db, .key = command.words[1]};
        bool valid = text_to_integer(command.words[2], &record.expire_at_ms);
        ASSERT(valid);
        pieces_write_payload(&load->pieces, load->writer, record, command.words[3]);
    }
    buf_deinit(restores);
}

static void submit(struct snapshot_load *load)
{
    writer_submit(load->writer);
    resend_oversized(load);
    uint64_t now_ns = clock_now_ns(clock_system());
    if (now_ns - load->printed_ns >= PROGRESS_NS) {
        load->printed_ns = now_ns;
        printf("  %" PRIu64 " keys so far\n", load->key_count);
    }
}

static bool admit(const struct snapshot_load *load, const struct rdb_record *record)
{
    struct import *import = load->writer->import;
    bool has_expired = import->files != NULL && record->expire_at_ms != 0 &&
                       record->expire_at_ms <= writer_now_ms(load->writer);
    bool is_owned = load->owner == NULL || import__owns_key(import, load->owner, record->key);
    if (has_expired || !is_owned || !import__admit_database(import, record->db)) {
        return false;
    }
    import->db = record->db;
    if (record->kind == RDB_FOREIGN_KEY) {
        import__report_loss(import, record->key, IMPORT_LOSS_TOTAL, IMPORT_FOREIGN_TYPE);
    }
    return import__admit_key(import, record->key);
}

/* False: the reader has failed. */
static bool load_key(struct snapshot_load *load, const struct rdb_record *record)
{
    struct bytes payload;
    if (!rdb_reader_payload(load->reader, BATCH_VALUE_BYTES_MAX, &payload)) {
        return false;
    }
    load->key_count++;
    if (!load->target_was_empty) {
        ARRAY_PUSH(&load->loaded, hash_key(load, record->db, record->key));
    }
    if (payload.size > 0) {
        BATCH_PUT(&load->writer->batch.commands, record->db, WORD("RESTORE"), record->key,
                  NUMBER(record->expire_at_ms), payload, WORD("REPLACE"), WORD("ABSTTL"));
        if (writer_end_unit(load->writer)) {
            submit(load);
        }
        return true;
    }
    submit(load);
    pieces_begin(&load->pieces, load->writer, *record);
    if (!rdb_reader_elements(load->reader, pieces_add, &load->pieces)) {
        return false;
    }
    if (rdb_reader_has_skipped(load->reader)) {
        load->writer->import->db = record->db;
        import__report_loss(load->writer->import, record->key, IMPORT_LOSS_TOTAL,
                            "a string exceeds the limit of 512 MiB");
    } else if (!load->pieces.has_elements) {
        load->writer->checkpoint.empty_count++;
    }
    pieces_end(&load->pieces);
    return true;
}

static void report_omission(const struct snapshot_load *load, const struct rdb_record *record)
{
    const char *omission = rdb_reader_omission(load->reader);
    if (omission != NULL && admit(load, record)) {
        import__report_loss(load->writer->import, record->key, IMPORT_LOSS_PARTIAL, omission);
    }
}

static bool load_record(struct snapshot_load *load, const struct rdb_record *record)
{
    int64_t db = 0;
    switch (record->kind) {
    case RDB_KEY:
    case RDB_FOREIGN_KEY:
        if (admit(load, record) && !load_key(load, record)) {
            return false;
        }
        report_omission(load, record);
        break;
    case RDB_FUNCTION:
        import__add_library(load->writer->import, record->text);
        break;
    case RDB_AUX:
        if (argument_is(record->key, "repl-stream-db") && text_to_integer(record->text, &db)) {
            load->stream_db = db > 0 ? (uint32_t)db : 0;
        }
        break;
    case RDB_MODULE_DATA: /* a module writes it even if no application uses the module */
        printf("skipping the settings and indexes of module %.*s\n", ARGUMENT_TEXT(record->text));
        break;
    case RDB_END:
        submit(load);
        writer_drain(load->writer);
        resend_oversized(load);
        break;
    }
    return true;
}

void load_begin(struct snapshot_load *load, struct import_writer *writer)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    *load = (struct snapshot_load){.writer = writer, .started_ns = now_ns, .printed_ns = now_ns};
    load->target_was_empty = writer_is_empty(writer);
}

static void close_reader(struct snapshot_load *load)
{
    if (load->reader != NULL) {
        rdb_reader_destroy(load->reader);
        load->reader = NULL;
    }
}

void load_snapshot(struct snapshot_load *load, struct rdb_source source, const char *name)
{
    printf("loading a snapshot from %s\n", name);
    close_reader(load);
    load->reader = rdb_reader_create(source);
    load->stream_db = 0;
    for (struct rdb_record record = {0}; record.kind != RDB_END;) {
        if (!rdb_reader_next(load->reader, &record) || !load_record(load, &record)) {
            load->writer->import->is_hopeless = true;
            remote_throw("%s: %s", name, rdb_reader_error(load->reader));
        }
    }
}

static int compare_hashes(const void *one, const void *other)
{
    uint64_t a = *(const uint64_t *)one;
    uint64_t b = *(const uint64_t *)other;
    return (a > b) - (a < b);
}

static bool has_vanished(void *context, uint32_t db, struct bytes key)
{
    const struct snapshot_load *load = context;
    uint64_t hash = hash_key(load, db, key);
    return bsearch(&hash, load->loaded.items, load->loaded.count, sizeof(hash), compare_hashes) ==
               NULL &&
           (load->covers == NULL || load->covers(load->context, db, key) ||
            bytes_equal(key, WORD(IMPORT_INCOMPLETE_KEY)));
}

void load_end(struct snapshot_load *load, key_filter_fn covers, void *context)
{
    load->covers = covers;
    load->context = context;
    ARRAY_RESERVE(&load->loaded, 1); /* qsort and bsearch need a pointer */
    qsort(load->loaded.items, load->loaded.count, sizeof(uint64_t), compare_hashes);
    for (uint32_t db = 0; db < LAYOUT_DATABASES && !load->target_was_empty; db++) {
        writer_delete_keys(load->writer, db, has_vanished, load);
    }
    printf("keys loaded: %" PRIu64 " in %.2f s\n", load->key_count,
           (double)(clock_now_ns(clock_system()) - load->started_ns) / NS_PER_S);
    load_deinit(load);
}

void load_deinit(struct snapshot_load *load)
{
    close_reader(load);
    pieces_deinit(&load->pieces);
    ARRAY_DEINIT(&load->loaded);
}
