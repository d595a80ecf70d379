/* The journal beside the backups: what was written is read back, also of a file that was cut at any byte; and rows at a
 * moment are those that a model had then. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/restore/point.h"
#include "backup/when.h"
#include "backup/write/shard_copy.h"
#include "base/rng.h"
#include "proto/shard_hash.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { SHARDS = 3, KEYS = 30, STEPS = 1200 };

struct scene {
    char path[128];
    struct place *place;
};

static int set_up(void **state)
{
    struct scene *scene = mem_calloc(1, sizeof(*scene));
    const char *base = getenv("TMPDIR");
    char why[BACKUP_WHY_BYTES];
    (void)snprintf(scene->path, sizeof(scene->path), "%s/shardkv-journal-XXXXXX",
                   base == NULL ? "/tmp" : base);
    assert_non_null(mkdtemp(scene->path));
    scene->place = place_open(&(struct place_address){.path = scene->path}, true, why, sizeof(why));
    assert_non_null(scene->place);
    assert_true(scene->place->ops->make_folder(scene->place, JOURNAL_FOLDER));
    *state = scene;
    return 0;
}

static int tear_down(void **state)
{
    struct scene *scene = *state;
    struct catalog catalog;
    struct journal journal;
    assert_true(catalog_read(scene->place, &catalog));
    for (size_t i = 0; i < catalog.count; i++) {
        assert_true(backup_remove(scene->place, catalog.entries[i].folder));
    }
    catalog_deinit(&catalog);
    assert_true(journal_list(scene->place, &journal));
    for (size_t i = 0; i < journal.count; i++) {
        assert_true(scene->place->ops->remove(scene->place, journal.names[i]));
    }
    journal_deinit(&journal);
    assert_true(scene->place->ops->remove(scene->place, JOURNAL_FOLDER));
    place_close(scene->place);
    int error = rmdir(scene->path);
    free(scene);
    return error;
}

/* ---- one file -------------------------------------------------------------------------------- */

static void write_file(struct place *place, const char *name, struct bytes bytes)
{
    struct place_sink *sink = place->ops->write_open(place, name);
    assert_non_null(sink);
    assert_true(place->ops->write(sink, bytes));
    assert_true(place->ops->write_close(sink, true));
}

static struct journal_item item_of(uint32_t i, char key[16], char value[300])
{
    int key_size = snprintf(key, 16, "key%" PRIu32, i);
    memset(value, 'a' + (int)(i % 26), 300);
    return (struct journal_item){.kind = i % 3 == 0 ? JOURNAL_DELETE : JOURNAL_PUT,
                                 .shard = i % SHARDS,
                                 .number = i / SHARDS + 1,
                                 .time_ms = 1000 + i,
                                 .ttl_ms = i % 5 == 1 ? 70 : 0,
                                 .key = bytes_of(key, (size_t)key_size),
                                 .value = bytes_of(value, i % 3 == 0 ? 0 : i * 7 % 300)};
}

static void check_item(const struct journal_item *item, uint32_t i)
{
    char key[16];
    char value[300];
    struct journal_item expected = item_of(i, key, value);
    assert_int_equal(item->kind, expected.kind);
    assert_int_equal(item->shard, expected.shard);
    assert_int_equal(item->number, expected.number);
    assert_int_equal(item->time_ms, expected.time_ms);
    assert_int_equal(item->ttl_ms, expected.ttl_ms);
    assert_true(bytes_equal(item->key, expected.key));
    assert_true(bytes_equal(item->value, expected.value));
}

/* Whatever stands before the cut is given, nothing else, and the file is not taken for a whole one. */
static void test_backup_journal_file_cut_at_every_byte(void **state)
{
    enum { ITEMS = 12, A_SYNC = 3 };
    const struct scene *scene = *state;
    struct place *place = scene->place;
    struct watch_place places[SHARDS] = {{0, 1}, {7, 300}, {0, 0}};
    const struct journal_head head = {.chain = 0x1234567800000001,
                                      .foundation = 5,
                                      .whole_ms = 900,
                                      .shard_count = SHARDS,
                                      .places = places};
    struct journal_writer writer;
    struct journal_reader reader;
    struct journal_item item;
    struct buf whole = {0};
    uint64_t ends[ITEMS / A_SYNC]; /* of what was synced */
    char name[BACKUP_PATH_BYTES_MAX];
    char key[16];
    char value[300];
    journal_file_name(1, head.chain, name);
    assert_string_equal(name, "journal/000000000001-12345678.log");
    assert_true(journal_is_file_name(name + strlen("journal/")));
    journal_writer_open(&writer, place, name, &head);
    uint64_t begin = writer.offset;
    for (uint32_t i = 0; i < ITEMS; i++) {
        item = item_of(i, key, value);
        journal_writer_put(&writer, &item);
        if ((i + 1) % A_SYNC == 0) {
            assert_true(journal_writer_sync(&writer));
            ends[i / A_SYNC] = writer.offset;
        }
    }
    assert_true(journal_writer_close(&writer));
    assert_true(place_read_all(place, name, 1 << 20, &whole));
    for (size_t size = 0; size <= whole.size; size++) {
        write_file(place, name, bytes_of(whole.data, size));
        bool open = journal_reader_open(&reader, place, name);
        assert_int_equal(open, size >= begin);
        enum journal_step step = JOURNAL_CUT;
        uint32_t count = 0;
        while (open && (step = journal_reader_next(&reader, &item)) == JOURNAL_ITEM) {
            check_item(&item, count++);
        }
        uint32_t expected = 0;
        bool at_end = size == begin;
        for (size_t i = 0; i < ITEMS / A_SYNC; i++) {
            expected += size >= ends[i] ? A_SYNC : 0;
            at_end = at_end || size == ends[i];
        }
        assert_int_equal(count, expected);
        assert_int_equal(step, size == whole.size ? JOURNAL_END : JOURNAL_CUT);
        assert_int_equal(reader.why[0] == '\0', at_end || size == whole.size);
        if (open) {
            assert_int_equal(reader.head.places[1].group, 300);
        }
        journal_reader_close(&reader);
    }
    /* No changed byte is taken for what was written. */
    for (size_t at = 0; at < whole.size; at++) {
        whole.data[at] ^= 4;
        write_file(place, name, buf_view(&whole));
        whole.data[at] ^= 4;
        bool open = journal_reader_open(&reader, place, name);
        enum journal_step step = JOURNAL_CUT;
        uint32_t count = 0;
        while (open && (step = journal_reader_next(&reader, &item)) == JOURNAL_ITEM) {
            check_item(&item, count++);
        }
        assert_int_equal(step, JOURNAL_CUT);
        assert_true(reader.why[0] != '\0');
        journal_reader_close(&reader);
    }
    buf_deinit(&whole);
}

/* ---- a model, and its past ------------------------------------------------------------------- */

struct model_row {
    uint64_t version; /* 0: there is none */
    uint64_t end_ms;
    uint32_t value;
};
struct model_state { /* as it was from `time_ms` on */
    uint64_t time_ms;
    uint64_t numbers[SHARDS];
    struct model_row rows[KEYS];
};
struct model {
    struct state_list {
        size_t count;
        struct model_state items[STEPS + 1];
    } past;
    struct model_state now;
    struct journal_writer writer;
    struct journal_head head;
    uint64_t file;
    uint64_t backup_ms[STEPS / 50]; /* when each ended */
    uint64_t backup_count;
};

static struct bytes key_of(uint32_t i, char out[16])
{
    return bytes_of(out, (size_t)snprintf(out, 16, "k%03" PRIu32, i));
}

static uint32_t shard_of(uint32_t i)
{
    char key[16];
    return shard_of_key(key_of(i, key), SHARDS);
}

static void put_item(struct model *model, const struct journal_item *item)
{
    journal_writer_put(&model->writer, item);
}

static void open_file(struct model *model, struct place *place)
{
    char name[BACKUP_PATH_BYTES_MAX];
    memset(model->head.places, 0, SHARDS * sizeof(*model->head.places));
    for (uint32_t i = 0; i < SHARDS; i++) {
        model->head.places[i].after = model->now.numbers[i];
    }
    journal_file_name(++model->file, model->head.chain, name);
    journal_writer_open(&model->writer, place, name, &model->head);
}

static void change(struct model *model, struct rng *rng)
{
    char key[16];
    char value[16];
    uint32_t i = (uint32_t)rng_below(rng, KEYS);
    uint32_t shard = shard_of(i);
    struct model_row *row = &model->now.rows[i];
    uint64_t number = ++model->now.numbers[shard];
    uint64_t ttl_ms = rng_chance(rng, 1, 5) ? 1 + rng_below(rng, 300) : 0;
    struct journal_item item = {.kind = JOURNAL_PUT,
                                .shard = shard,
                                .number = number,
                                .time_ms = model->now.time_ms,
                                .ttl_ms = ttl_ms,
                                .key = key_of(i, key)};
    if (rng_chance(rng, 1, 4)) {
        bool ended = row->end_ms != 0 && row->end_ms <= model->now.time_ms;
        item.kind = ended ? JOURNAL_EXPIRED : JOURNAL_DELETE;
        item.ttl_ms = 0;
        *row = (struct model_row){0};
    } else {
        *row = (struct model_row){.version = number,
                                  .end_ms = ttl_ms != 0 ? model->now.time_ms + ttl_ms : 0,
                                  .value = (uint32_t)rng_below(rng, 1000000)};
        item.value =
            bytes_of(value, (size_t)snprintf(value, sizeof(value), "%" PRIu32, row->value));
    }
    put_item(model, &item);
}

/* All rows, or what changed since the newest backup: those that have ended and were not removed yet are in none. */
static void save(struct model *model, struct place *place, bool whole)
{
    struct catalog catalog;
    char folder[BACKUP_NAME_BYTES_MAX] = "";
    char key[16];
    char value[16];
    assert_true(catalog_read(place, &catalog));
    const struct catalog_entry *parent = whole ? NULL : catalog_newest(&catalog);
    uint64_t id = (model->backup_count + 1) << 32;
    uint64_t read_ms = model->now.time_ms + 20; /* of the TTLs: late, but before the next expiry */
    for (uint32_t i = 0; i < KEYS; i++) {
        uint64_t end_ms = model->now.rows[i].end_ms;
        read_ms = end_ms > model->now.time_ms && end_ms <= read_ms ? end_ms - 1 : read_ms;
    }
    struct manifest manifest = {.id = id,
                                .parent = parent != NULL ? parent->manifest.id : 0,
                                .foundation = model->head.foundation,
                                .begun_ms = model->now.time_ms,
                                .ended_ms = model->now.time_ms,
                                .ttl_lag_ms = read_ms - model->now.time_ms,
                                .shard_count = SHARDS};
    if (catalog.count > 0) {
        backup_name(manifest.begun_ms, id, folder);
        assert_true(place->ops->make_folder(place, folder));
    }
    manifest.shards = mem_calloc(SHARDS, sizeof(*manifest.shards));
    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        struct shard_copy copy;
        bool good = shard_copy_open(&copy, &catalog, parent, folder,
                                    (struct shard_file_id){id, shard, false});
        for (uint32_t i = 0; good && i < KEYS; i++) {
            const struct model_row *row = &model->now.rows[i];
            bool there =
                row->version != 0 && (row->end_ms == 0 || row->end_ms > model->now.time_ms);
            if (there && shard_of(i) == shard) {
                size_t size = (size_t)snprintf(value, sizeof(value), "%" PRIu32, row->value);
                good = shard_copy_put(
                    &copy,
                    &(struct shard_row){key_of(i, key), row->version,
                                        row->end_ms != 0 ? row->end_ms - read_ms : 0,
                                        bytes_of(value, size)});
            }
        }
        good = good && shard_copy_end(&copy);
        assert_true(shard_copy_close(&copy, good) && good);
        manifest.shards[shard] = (struct manifest_shard){.file_bytes = copy.writer.offset,
                                                         .sums = copy.sums,
                                                         .stored = copy.writer.sums,
                                                         .changes = copy.writer.id.changes,
                                                         .change = model->now.numbers[shard],
                                                         .time_ms = model->now.time_ms};
    }
    assert_true(manifest_write(&manifest, place, folder));
    manifest_deinit(&manifest);
    catalog_deinit(&catalog);
    model->backup_ms[model->backup_count++] = model->now.time_ms;
}

static const struct model_state *state_at(const struct model *model, uint64_t at_ms)
{
    size_t i = model->past.count;
    while (i-- > 0 && model->past.items[i].time_ms > at_ms) {
    }
    return &model->past.items[i];
}

/* Every row of that moment, with the time that it had left, and none else. */
static void check_rows(const struct model_state *then, const struct past *past,
                       const struct catalog *catalog)
{
    bool seen[KEYS] = {false};
    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        struct past_rows rows;
        struct shard_row row;
        enum shard_step step;
        int last = -1;
        assert_true(past_rows_open(&rows, past, catalog, past->backup, shard));
        while ((step = past_rows_next(&rows, &row)) == SHARD_FILE_ROW) {
            char value[16];
            char key[16] = "";
            memcpy(key, row.key.data, row.key.size);
            int i = atoi(key + 1);
            assert_true(i > last);
            last = i;
            const struct model_row *wanted = &then->rows[i];
            int size = snprintf(value, sizeof(value), "%" PRIu32, wanted->value);
            assert_int_equal(row.version, wanted->version);
            assert_int_equal(row.ttl_ms, wanted->end_ms != 0 ? wanted->end_ms - past->at_ms : 0);
            assert_true(bytes_equal(row.value, bytes_of(value, (size_t)size)));
            seen[i] = true;
        }
        assert_int_equal(step, SHARD_FILE_END);
        past_rows_close(&rows);
    }
    for (uint32_t i = 0; i < KEYS; i++) {
        const struct model_row *row = &then->rows[i];
        bool there = row->version != 0 && (row->end_ms == 0 || row->end_ms > past->at_ms);
        assert_int_equal(seen[i], there);
    }
}

/* A file ends as it should, or its writer was killed and has left half a block. */
static void close_file(struct model *model, struct place *place, struct rng *rng)
{
    char name[BACKUP_PATH_BYTES_MAX];
    assert_true(journal_writer_close(&model->writer));
    if (rng_chance(rng, 1, 2)) {
        struct buf whole = {0};
        journal_file_name(model->file, model->head.chain, name);
        assert_true(place_read_all(place, name, 1 << 24, &whole));
        whole.size -= 1 + rng_below(rng, 12); /* only its end */
        write_file(place, name, buf_view(&whole));
        buf_deinit(&whole);
    }
}

static void run_model(struct model *model, struct place *place, struct rng *rng)
{
    model->head = (struct journal_head){
        .chain = 77ull << 32, .foundation = 9, .whole_ms = 1000, .shard_count = SHARDS};
    model->head.places = mem_calloc(SHARDS, sizeof(*model->head.places));
    model->now.time_ms = 1000;
    open_file(model, place);
    for (uint32_t step = 0; step < STEPS; step++) {
        model->past.items[model->past.count++] = model->now;
        model->now.time_ms += 1 + rng_below(rng, 20);
        uint64_t changes = rng_below(rng, 4);
        for (uint64_t i = 0; i < changes; i++) {
            change(model, rng);
        }
        if (rng_chance(rng, 1, 6)) {
            put_item(model,
                     &(struct journal_item){.kind = JOURNAL_WHOLE, .time_ms = model->now.time_ms});
            model->head.whole_ms = model->now.time_ms;
        }
        if (rng_chance(rng, 1, 100)) {
            close_file(model, place, rng);
            open_file(model, place);
        }
        if (step % 100 == 50) {
            save(model, place, rng_chance(rng, 1, 3));
        }
    }
    model->past.items[model->past.count++] = model->now;
    assert_true(journal_writer_close(&model->writer));
}

static void test_backup_journal_gives_rows_of_any_moment(void **state)
{
    const struct scene *scene = *state;
    struct rng rng;
    struct model *model = mem_calloc(1, sizeof(*model));
    struct catalog catalog;
    struct past past;
    char why[1000];
    char text[PAST_TIME_BYTES];
    rng_init(&rng, 20261223);
    run_model(model, scene->place, &rng);
    assert_true(catalog_read(scene->place, &catalog));
    assert_int_equal(catalog.count, model->backup_count);
    uint64_t from_ms = model->backup_ms[0];
    uint64_t to_ms = model->head.whole_ms;
    for (uint32_t i = 0; i < 200; i++) {
        uint64_t at_ms = i == 0   ? from_ms
                         : i == 1 ? to_ms
                                  : from_ms + rng_below(&rng, to_ms - from_ms);
        if (!past_read(&past, &catalog, at_ms, why, sizeof(why))) {
            fail_msg("%s", why);
        }
        assert_true(past.backup->manifest.ended_ms <= at_ms);
        check_rows(state_at(model, at_ms), &past, &catalog);
        past_deinit(&past);
    }
    /* The temporary file is encrypted with a new key each time. */
    uint8_t stored[2][16];
    for (size_t i = 0; i < 2; i++) {
        assert_true(past_read(&past, &catalog, to_ms, why, sizeof(why)));
        assert_int_equal(pread(past.values, stored[i], sizeof(stored[i]), 0), sizeof(stored[i]));
        past_deinit(&past);
    }
    assert_memory_not_equal(stored[0], stored[1], sizeof(stored[0]));
    /* Outside, it names what there is. */
    const uint64_t outside[] = {from_ms - 1, to_ms + 1};
    for (size_t i = 0; i < 2; i++) {
        assert_false(past_read(&past, &catalog, outside[i], why, sizeof(why)));
        assert_non_null(strstr(why, past_time_text(from_ms, text)));
        assert_non_null(strstr(why, past_time_text(to_ms, text)));
        past_deinit(&past);
    }
    catalog_deinit(&catalog);
    free(model->head.places);
    free(model);
}

/* A file in the middle lost its second half: what stands before is good,
 * what comes after is from the next backup on. */
static void test_backup_journal_cut_in_the_middle_is_told(void **state)
{
    const struct scene *scene = *state;
    struct place *place = scene->place;
    struct rng rng;
    struct model *model = mem_calloc(1, sizeof(*model));
    struct catalog catalog;
    struct past past;
    char why[1000];
    uint64_t refused = 0;
    rng_init(&rng, 7);
    run_model(model, place, &rng);
    struct journal journal;
    struct buf bytes = {0};
    assert_true(journal_list(place, &journal));
    assert_true(journal.count > 3);
    size_t cut = journal.count / 2;
    assert_true(place_read_all(place, journal.names[cut], 1 << 24, &bytes));
    write_file(place, journal.names[cut], bytes_of(bytes.data, bytes.size / 2));
    assert_true(catalog_read(place, &catalog));
    for (uint64_t at_ms = model->backup_ms[0]; at_ms <= model->head.whole_ms; at_ms += 50) {
        if (past_read(&past, &catalog, at_ms, why, sizeof(why))) {
            check_rows(state_at(model, at_ms), &past, &catalog);
        } else {
            refused++;
            assert_non_null(strstr(why, journal.names[cut]));
        }
        past_deinit(&past);
    }
    assert_true(refused > 0);
    /* Until the next backup, and no longer. */
    assert_true(past_read(&past, &catalog, model->head.whole_ms, why, sizeof(why)));
    past_deinit(&past);
    buf_deinit(&bytes);
    journal_deinit(&journal);
    catalog_deinit(&catalog);
    free(model->head.places);
    free(model);
}

static struct {
    const struct place_ops *real;
    uint64_t calls, failing;
} flaky;

static bool fails_now(struct place *place)
{
    return ++flaky.calls == flaky.failing && !place_fail(place, "injected failure");
}

static struct place_source *flaky_open(struct place *place, const char *name)
{
    return fails_now(place) ? NULL : flaky.real->read_open(place, name);
}

static int64_t flaky_read(struct place_source *source, void *out, size_t size)
{
    return fails_now(source->place) ? -1 : flaky.real->read(source, out, size);
}

/* Each read fails once. The result is the newest point with all its rows, or an error. */
static void test_backup_latest_point_with_a_failed_read_is_exact_or_refused(void **state)
{
    struct place *place = ((struct scene *)*state)->place;
    struct model *model = mem_calloc(1, sizeof(*model));
    struct rng rng;
    struct catalog catalog;
    struct place_ops ops = *place->ops;
    uint64_t refused = 0;
    rng_init(&rng, 7);
    run_model(model, place, &rng);
    for (int i = 0; i < 3; i++) { /* several files follow the newest backup */
        open_file(model, place);
        model->head.whole_ms = ++model->now.time_ms;
        change(model, &rng);
        put_item(model,
                 &(struct journal_item){.kind = JOURNAL_WHOLE, .time_ms = model->now.time_ms});
        assert_true(journal_writer_close(&model->writer));
    }
    assert_true(catalog_read(place, &catalog));
    flaky.real = place->ops;
    ops.read_open = flaky_open;
    ops.read = flaky_read;
    do {
        struct restore_point point;
        flaky.calls = 0;
        flaky.failing++;
        place->ops = &ops;
        bool found = point_find_latest(&point, &catalog);
        place->ops = flaky.real;
        assert_true(found || flaky.calls >= flaky.failing);
        if (found) {
            assert_int_equal(point.time_ms, model->now.time_ms);
            check_rows(&model->now, &point.past, &catalog);
        }
        refused += !found;
        point_deinit(&point);
    } while (flaky.calls >= flaky.failing);
    assert_true(refused > 0);
    catalog_deinit(&catalog);
    free(model->head.places);
    free(model);
}

/* Covers every padding, and a record that spans blocks. A record that was cut is dropped. */
static void test_backup_policy_of_any_size_is_read_back(void **state)
{
    struct place *place = ((struct scene *)*state)->place;
    const struct journal_head head = {.shard_count = 1, .places = &(struct watch_place){0}};
    const size_t sizes[] = {0, 1, 2, 3, 4, 5, 6, 7, JOURNAL_BLOCK_BYTES};
    char name[BACKUP_PATH_BYTES_MAX];
    journal_file_name(1, 0, name);
    for (size_t i = 0; i < sizeof(sizes) / sizeof(sizes[0]); i++) {
        struct saved_policy policy = {.recorded = true, .version = 5, .time_ms = 9};
        struct saved_policy copies[2] = {0};
        struct journal_writer writer;
        struct journal_reader reader;
        struct journal_item item;
        struct buf partial = {0};
        while (policy.data.size < sizes[i]) {
            buf_append(&policy.data, &(uint8_t){(uint8_t)(policy.data.size * 255)}, 1);
        }
        char *text = saved_policy_to_text(&policy);
        assert_true(saved_policy_from_text(text, &copies[0]));
        journal_writer_open(&writer, place, name, &head);
        saved_policy_write(&policy, &writer, 1);
        assert_true(journal_writer_close(&writer));
        assert_true(journal_reader_open(&reader, place, name));
        buf_printf(&partial, "the start of a record");
        do {
            assert_int_equal(journal_reader_next(&reader, &item), JOURNAL_ITEM);
        } while (!saved_policy_read(&item, &partial, &copies[1]));
        for (size_t j = 0; j < 2; j++) {
            assert_int_equal(copies[j].version, 5);
            assert_int_equal(copies[j].time_ms, 9);
            assert_true(bytes_equal(buf_view(&copies[j].data), buf_view(&policy.data)));
            saved_policy_deinit(&copies[j]);
        }
        journal_reader_close(&reader);
        buf_deinit(&partial);
        saved_policy_deinit(&policy);
        free(text);
    }
}

/* ---- moments --------------------------------------------------------------------------------- */

static void test_backup_when_reads_what_people_write(void **state)
{
    (void)state;
    const uint64_t now_ms = 1797689100000; /* 2026-12-19 14:05:00 UTC */
    static const struct {
        const char *text;
        int64_t less_ms; /* than now; -1: it is refused */
    } cases[] = {
        {"2026-12-19T14:05:00Z", 0},
        {"2026-12-19T14:05Z", 0},
        {"2026-12-19T14:04:59.750Z", 250},
        {"2026-12-19T15:05:00+01:00", 0},
        {"2026-12-19 09:05:00-0500", 0},
        {"2026-12-19T14:05", 3600000}, /* the test's zone is an hour east */
        {"2026-12-19 14:05:00", 3600000},
        {"Sat Dec 19 14:05:00 UTC 2026", 0},
        {"Sat Dec 19 15:05:00 XST 2026", 0},
        {"Sat, 19 Dec 2026 14:05:00 +0000", 0},
        {"2026-12-19 14:04:59.750 UTC", 250},
        {"2026-12-19 14:05:00 UTC", 0},
        {"2026-12-19 14:05 UTC", 0},
        {"2026-12-19T14:04:59.750999Z", 250},
        {"20261219T140500Z", 0},
        {"20261219-140459-75012", 250},
        {"1797689099750", 250},
        {"1797689100", 0},
        {"@1797689099.75", 250},
        {"17976891000", -1},
        {"20261219", -1},
        {"20261219T1405Z", -1},
        {"10m", 600000},
        {"10m ago", 600000},
        {"1h30m", 5400000},
        {"2d", 172800000},
        {"", -1},
        {"yesterday", -1},
        {"10", -1},
        {"30m1h", -1},
        {"2026-02-30T10:00Z", -1},
        {"2026-12-19T25:00Z", -1},
        {"2026-12-19T14:05:00 CET", -1},
        {"Sat Dec 19 14:05:00 PST 2026", -1},
        {"2026-12-19T14", -1},
        {"19-12-2026", -1},
    };
    assert_int_equal(setenv("TZ", "XST-1", 1), 0);
    tzset();
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        uint64_t out = 0;
        bool good = when_parse(cases[i].text, now_ms, &out);
        if (good != (cases[i].less_ms >= 0) ||
            (good && out != now_ms - (uint64_t)cases[i].less_ms)) {
            fail_msg("%s: %d, %" PRIu64, cases[i].text, good, out);
        }
    }
}

/* A file with the items [from, to), each followed by a point. Both are multiples of SHARDS. */
static void write_items(struct place *place, uint64_t number, uint32_t from, uint32_t to)
{
    struct watch_place places[SHARDS] = {{from / SHARDS, 1}, {from / SHARDS, 1}, {from / SHARDS, 1}};
    const struct journal_head head = {.chain = 1, .shard_count = SHARDS, .places = places};
    struct journal_writer writer;
    char name[BACKUP_PATH_BYTES_MAX];
    char key[16];
    char value[300];
    journal_file_name(number, head.chain, name);
    journal_writer_open(&writer, place, name, &head);
    for (uint32_t i = from; i < to; i++) {
        const struct journal_item item = item_of(i, key, value);
        journal_writer_put(&writer, &item);
        journal_writer_put(&writer, &(struct journal_item){.kind = JOURNAL_POINT, .time_ms = i + 1});
    }
    assert_true(journal_writer_close(&writer));
}

static void test_backup_journal_late_writes_after_takeover_are_read_once(void **state)
{
    struct place *place = ((struct scene *)*state)->place;
    uint64_t next = journal_takeover_number(1, 7);
    assert_true(journal_takeover_number(1, 8) > next + 2);
    write_items(place, 1, 0, 9); /* of which the successor saw 6 */
    write_items(place, 2, 9, 15);
    write_items(place, next, 6, 12);
    write_items(place, next + 1, 12, 21);
    write_items(place, journal_takeover_number(next + 1, 8), 24, 27); /* a gap stays a fault */
    struct journal journal;
    struct journal_walk walk;
    struct journal_item item;
    uint32_t count = 0;
    assert_true(journal_list(place, &journal));
    assert_true(journal_walk_open(&walk, &journal, 0, journal.count));
    while (journal_walk_next(&walk, &item)) {
        if (journal_is_change(item.kind)) {
            check_item(&item, count++);
        } else {
            assert_int_equal(item.time_ms, count);
        }
    }
    assert_int_equal(count, 21);
    assert_int_equal(walk.at, journal.count - 1);
    journal_walk_close(&walk);
    journal_deinit(&journal);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_backup_journal_file_cut_at_every_byte, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_backup_journal_gives_rows_of_any_moment, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_backup_journal_cut_in_the_middle_is_told, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(
            test_backup_latest_point_with_a_failed_read_is_exact_or_refused, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_backup_policy_of_any_size_is_read_back, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(
            test_backup_journal_late_writes_after_takeover_are_read_once, set_up, tear_down),
        cmocka_unit_test(test_backup_when_reads_what_people_write),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
