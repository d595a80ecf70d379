/* The files of a backup. The first byte selects a manifest, a row file or a journal. A rejected file
 * has an error message, and whatever was read from a file survives being written and read again. */
#include "fuzz/fuzz.h"

#include "backup/files/journal_file.h"
#include "backup/files/manifest.h"
#include "backup/files/shard_file.h"
#include "fuzz/backup/memory_place.h"
#include "proto/ranges/map_change.h"

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

const size_t fuzz_input_bytes_max = 4096;

enum file_kind { FILE_MANIFEST, FILE_ROWS, FILE_JOURNAL, FILE_KINDS };

static const struct shard_file_id FILE_ID = {.backup = 7, .shard = 1, .changes = true};

/* Every checksum is 0. Otherwise, no mutation would reach the code that follows the check. */
uint32_t __wrap_crc32c_extend(uint32_t crc, const void *data, size_t size);
uint32_t __wrap_crc32c_extend(uint32_t crc, const void *data, size_t size)
{
    (void)crc;
    (void)data;
    (void)size;
    return 0;
}

/* ---- each `copy` function rewrites what it can read, and returns whether that was everything ---- */

static bool copy_manifest(struct bytes input, struct buf *out)
{
    struct manifest manifest;
    char why[BACKUP_WHY_BYTES] = "";
    int error = manifest_decode(input, &manifest, why, sizeof(why));
    if (error != 0) {
        ASSERT(error == ERR_INVALID || error == ERR_UNSUPPORTED);
        ASSERT(why[0] != '\0');
        return false;
    }
    manifest_encode(&manifest, out);
    manifest_deinit(&manifest);
    return true;
}

static bool copy_rows(struct bytes input, struct buf *out)
{
    struct memory_place memory = memory_place_of(input, out);
    struct shard_reader reader;
    enum shard_step step = SHARD_FILE_BROKEN;
    if (shard_reader_open(&reader, &memory.place, "", FILE_ID)) {
        struct shard_writer writer;
        struct shard_row row;
        shard_writer_open(&writer, &memory.place, "", FILE_ID);
        while ((step = shard_reader_next(&reader, &row)) == SHARD_FILE_ROW) {
            ASSERT_CMP(row.key.size, >, 0);
            (void)shard_writer_put(&writer, &row);
        }
        ASSERT(backup_sums_equal(&reader.sums, &writer.sums));
        bool closed = shard_writer_close(&writer, true);
        ASSERT(closed);
    }
    ASSERT((step == SHARD_FILE_BROKEN) == (reader.why[0] != '\0'));
    shard_reader_close(&reader);
    return step == SHARD_FILE_END;
}

static bool copy_journal(struct bytes input, struct buf *out)
{
    struct memory_place memory = memory_place_of(input, out);
    struct journal_reader reader;
    enum journal_step step = JOURNAL_CUT;
    if (journal_reader_open(&reader, &memory.place, "")) {
        struct journal_writer writer;
        struct journal_item item;
        struct saved_policy policy = {0};
        struct buf partial = {0};
        journal_writer_open(&writer, &memory.place, "", &reader.head);
        while ((step = journal_reader_next(&reader, &item)) == JOURNAL_ITEM) {
            ASSERT_CMP(item.shard,
                       <, reader.head.range_count> 0 ? SHARD_COUNT_MAX : reader.head.shard_count);
            ASSERT(!saved_policy_read(&item, &partial, &policy) || policy.recorded);
            journal_writer_put(&writer, &item);
        }
        bool closed = journal_writer_close(&writer);
        ASSERT(closed);
        saved_policy_deinit(&policy);
        buf_deinit(&partial);
    } else {
        ASSERT(reader.why[0] != '\0');
    }
    ASSERT(reader.fault == JOURNAL_FAULT_NONE || reader.why[0] != '\0');
    journal_reader_close(&reader);
    return step == JOURNAL_END;
}

void fuzz_one(struct bytes input)
{
    static bool (*const copies[FILE_KINDS])(struct bytes, struct buf *) = {
        [FILE_MANIFEST] = copy_manifest, [FILE_ROWS] = copy_rows, [FILE_JOURNAL] = copy_journal};
    struct reader reader = reader_of(input);
    uint32_t kind = fuzz_choice(&reader, FILE_KINDS);
    struct buf first = {0};
    struct buf second = {0};
    (void)copies[kind](fuzz_take(&reader, input.size), &first);
    if (first.size > 0) {
        bool is_complete = copies[kind](buf_view(&first), &second);
        ASSERT(is_complete);
        ASSERT(bytes_equal(buf_view(&first), buf_view(&second)));
    }
    buf_deinit(&first);
    buf_deinit(&second);
}

/* ---- seeds ---- */

static const struct clock_sample CLOCK = {.group = 1,
                                          .stamp = {.term = 2, .time_us = 3000},
                                          .earliest_us = 2900,
                                          .latest_us = 3100,
                                          .leader_us = 3001,
                                          .boot_us = 5};

static struct saved_policy seed_policy(void)
{
    struct saved_policy policy = {.recorded = true, .version = 4, .time_ms = 1000};
    buf_printf(&policy.data, "users and roles");
    return policy;
}

static void seed_manifest(bool is_incremental, const struct shard_map *map, struct buf *out)
{
    char cluster[] = "main";
    struct manifest_shard shards[] = {
        {.file_bytes = 90, .sums = {2, 20, 77}, .group = 1, .changes = true, .time_ms = 1500},
        {.file_bytes = 50, .group = 2, .moment = 12, .change = 3}};
    struct manifest manifest = {
        .id = 7, .ended_ms = 2000, .shard_count = 2, .shards = shards, .map = map};
    if (is_incremental) {
        manifest.parent = 6;
        manifest.foundation = 5;
        manifest.cluster = cluster;
        manifest.consistent = true;
        manifest.linearizable = true;
        manifest.policy = seed_policy();
        manifest.clock = CLOCK;
    }
    manifest_encode(&manifest, out);
    saved_policy_deinit(&manifest.policy);
}

static void seed_rows(struct buf *out)
{
    struct memory_place memory = memory_place_of(BYTES_EMPTY, out);
    struct shard_writer writer;
    const struct shard_row rows[] = {{bytes_of_string("a"), 3, 0, bytes_of_string("value")},
                                     {bytes_of_string("b"), 900, 60000, BYTES_EMPTY},
                                     {.key = bytes_of_string("deleted")}};
    shard_writer_open(&writer, &memory.place, "", FILE_ID);
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        (void)shard_writer_put(&writer, &rows[i]);
    }
    bool closed = shard_writer_close(&writer, true);
    ASSERT(closed);
}

static void seed_journal(const struct shard_map *map, struct buf *out)
{
    struct memory_place memory = memory_place_of(BYTES_EMPTY, out);
    struct watch_place places[] = {{3, 1}, {0, 2}};
    const struct journal_head head = {
        .chain = 9, .shard_count = 2, .range_count = map != NULL, .places = places};
    const uint64_t ahead[] = {0, 1};
    const struct bytes key = bytes_of_string("key");
    const struct journal_item items[] = {
        {.kind = JOURNAL_PUT, .number = 4, .ttl_ms = 50, .key = key, .value = key, .group = 1},
        {.kind = JOURNAL_DELETE, .shard = 1, .number = 1, .key = key, .txn = 8, .locked_ms = 2},
        {.kind = JOURNAL_CLOCK, .clock = CLOCK},
        {.kind = JOURNAL_POINT, .time_ms = 1200, .ahead = ahead, .exact = true, .map = map},
        {.kind = JOURNAL_EXPIRED, .number = 5, .key = key, .stamp = CLOCK.stamp},
        {.kind = JOURNAL_WHOLE, .time_ms = 1300}};
    struct saved_policy policy = seed_policy();
    struct journal_writer writer;
    journal_writer_open(&writer, &memory.place, "", &head);
    saved_policy_write(&policy, &writer, 1);
    for (size_t i = 0; i < sizeof(items) / sizeof(items[0]); i++) {
        journal_writer_put(&writer, &items[i]);
    }
    if (map != NULL) {
        journal_writer_put(&writer,
                           &(struct journal_item){.kind = JOURNAL_MARKER, .shard = 2, .number = 3});
    }
    bool closed = journal_writer_close(&writer);
    ASSERT(closed);
    saved_policy_deinit(&policy);
}

/* One hash shard and one range. */
static const struct shard_map *seed_map(void)
{
    const struct shard_map *plain = shard_map_create(1);
    const struct shard_map *fenced = NULL;
    const struct shard_map *map = NULL;
    bool built = shard_map_fence(plain, bytes_of_string("k"), &fenced) == 0 &&
                 shard_map_add_prefix(fenced, 0, &map) == 0;
    ASSERT(built);
    shard_map_unref(plain);
    shard_map_unref(fenced);
    return map;
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const uint8_t kinds[] = {FILE_MANIFEST, FILE_ROWS,    FILE_JOURNAL,
                                    FILE_MANIFEST, FILE_JOURNAL, FILE_MANIFEST};
    if (index >= sizeof(kinds)) {
        return false;
    }
    const struct shard_map *map = index > FILE_KINDS ? seed_map() : NULL;
    put_u8(out, kinds[index]);
    if (kinds[index] == FILE_ROWS) {
        seed_rows(out);
    } else if (kinds[index] == FILE_JOURNAL) {
        seed_journal(map, out);
    } else {
        seed_manifest(index > 0, map, out);
    }
    shard_map_unref(map);
    return true;
}

/* NOLINTEND(bugprone-reserved-identifier) */
