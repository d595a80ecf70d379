/* Retention plans for backups and journal files with given dates. One change is made per day. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/files/journal.h"
#include "backup/files/retention.h"
#include "backup/files/shard_file.h"
#include "backup/storage/fence.h"
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>

#define DAY(number) ((uint64_t)(number)*86400000)

static int set_up(void **state)
{
    const char *base = getenv("TMPDIR");
    char path[256];
    char why[BACKUP_WHY_BYTES];
    (void)snprintf(path, sizeof(path), "%s/shardkv-retention-XXXXXX", base != NULL ? base : "/tmp");
    assert_non_null(mkdtemp(path));
    struct place *place =
        place_open(&(struct place_address){.path = path}, false, why, sizeof(why));
    *state = place;
    return !place->ops->make_folder(place, JOURNAL_FOLDER);
}

static int remove_path(const char *path, const struct stat *status, int type, struct FTW *walk)
{
    (void)status;
    (void)type;
    (void)walk;
    return remove(path);
}

static int tear_down(void **state)
{
    struct place *place = *state;
    int error = nftw(place->path, remove_path, 4, FTW_DEPTH | FTW_PHYS);
    place_close(place);
    return error;
}

/* The day is also the backup's ID. */
static void add_backup(struct place *place, uint64_t day, uint64_t parent)
{
    char folder[BACKUP_NAME_BYTES_MAX];
    struct shard_writer writer;
    backup_name(DAY(day), day, folder);
    assert_true(place->ops->make_folder(place, folder));
    shard_writer_open(&writer, place, folder, (struct shard_file_id){day, 0, parent != 0});
    assert_true(shard_writer_close(&writer, true));
    struct manifest_shard shard = {
        .file_bytes = writer.offset, .changes = parent != 0, .change = day};
    const struct manifest manifest = {.id = day,
                                      .parent = parent,
                                      .begun_ms = DAY(day),
                                      .ended_ms = DAY(day) + 1,
                                      .shard_count = 1,
                                      .shards = &shard};
    assert_true(manifest_write(&manifest, place, folder));
}

static void add_journal(struct place *place, uint64_t chain, uint64_t from_day, uint64_t to_day)
{
    char name[BACKUP_PATH_BYTES_MAX];
    struct journal_writer writer;
    struct watch_place position = {.after = from_day};
    const struct journal_head head = {
        .chain = chain << 32, .whole_ms = DAY(from_day), .shard_count = 1, .places = &position};
    journal_file_name(from_day, head.chain, name);
    journal_writer_open(&writer, place, name, &head);
    for (uint64_t day = from_day + 1; day <= to_day; day++) {
        journal_writer_put(&writer, &(struct journal_item){.kind = JOURNAL_DELETE,
                                                           .number = day,
                                                           .key = bytes_of_string("key")});
    }
    journal_writer_put(&writer,
                       &(struct journal_item){.kind = JOURNAL_POINT, .time_ms = DAY(to_day)});
    assert_true(journal_writer_close(&writer));
}

static void assert_deletes(struct place *place, struct retention_policy policy, size_t backups,
                           size_t journal_files)
{
    struct retention_plan plan;
    bool made = retention_plan_make(place, &policy, &plan);
    assert_string_equal(plan.why, "");
    assert_true(made);
    assert_int_equal(plan.backups.count, backups);
    assert_int_equal(plan.journal_file_count, journal_files);
    retention_plan_deinit(&plan);
}

static void test_retention_by_age_keeps_the_base_of_the_window(void **state)
{
    struct place *place = *state;
    add_backup(place, 10, 0);
    add_backup(place, 20, 0);
    add_backup(place, 30, 20);
    add_backup(place, 40, 0);
    assert_deletes(place, (struct retention_policy){.since_ms = DAY(35)}, 3, 0);
    for (uint64_t day = 9; day < 45; day += 5) {
        add_journal(place, 1, day, day + 5);
    }
    assert_deletes(place, (struct retention_policy){.since_ms = DAY(15)}, 0, 0);
    assert_deletes(place, (struct retention_policy){.since_ms = DAY(35)}, 1, 2);
    assert_deletes(place, (struct retention_policy){.since_ms = DAY(99)}, 3, 6);
    assert_deletes(place, (struct retention_policy){.since_ms = DAY(99), .keep_count = 2}, 1, 2);
    assert_deletes(place, (struct retention_policy){.since_ms = DAY(15), .keep_count = 1}, 0, 0);
}

static void test_retention_deletes_old_chains_but_not_the_current_one(void **state)
{
    struct place *place = *state;
    add_journal(place, 1, 1, 5);
    add_journal(place, 2, 7, 9);
    assert_deletes(place, (struct retention_policy){.keep_count = 1}, 0, 0);
    add_backup(place, 2, 0);
    add_backup(place, 10, 0);
    assert_deletes(place, (struct retention_policy){.keep_count = 2}, 0, 0);
    assert_deletes(place, (struct retention_policy){.keep_count = 1}, 1, 1);
}

static void test_retention_with_a_missing_or_empty_first_file_keeps_the_rest(void **state)
{
    struct place *place = *state;
    add_backup(place, 10, 0);
    add_backup(place, 20, 0);
    add_journal(place, 1, 12, 15);
    add_journal(place, 1, 15, 25);
    assert_deletes(place, (struct retention_policy){.keep_count = 2}, 0, 0);
    assert_true(place->ops->seal(place, "journal/000000000009-00000001.log", BYTES_EMPTY));
    assert_deletes(place, (struct retention_policy){.keep_count = 2}, 0, 0);
    assert_deletes(place, (struct retention_policy){.keep_count = 1}, 1, 2);
}

/* For ten backups that were taken in these hours, with an hourly schedule that keeps three hours. */
static uint64_t count_for(const uint64_t hours[10])
{
    const uint64_t hour_ms = 3600 * UINT64_C(1000);
    struct catalog_entry entries[10] = {0};
    for (size_t i = 0; i < 10; i++) {
        entries[i].manifest.begun_ms = entries[i].manifest.ended_ms = hours[i] * hour_ms;
    }
    return retention_count(&(struct catalog){.count = 10, .entries = entries}, 3 * hour_ms,
                           hour_ms);
}

static void test_retention_count_after_clock_jumps_keeps_the_period(void **state)
{
    (void)state;
    assert_int_equal(count_for((uint64_t[]){1, 2, 3, 4, 5, 6, 7, 8, 9, 10}), 5);
    assert_int_equal(count_for((uint64_t[]){1, 2, 3, 4, 5, 6, 7, 7, 7, 7}), 8);
    assert_int_equal(count_for((uint64_t[]){1, 2, 3, 4, 5, 6, 7, 900, 7, 5000}), 8);
}

static void test_retention_unfinished_backup_with_lease_is_left_to_its_successor(void **state)
{
    (void)state;
    struct place manual = {0};
    struct place leased = {.shared = true, .fence = &(struct fence){0}};
    struct catalog_entry entry = {.error = ERR_NOT_FOUND};
    backup_name(5000, backup_new_id(&leased), entry.folder);
    assert_true(catalog_is_abandoned(&(struct catalog){.place = &leased}, &entry, 6000));
    assert_false(catalog_is_abandoned(&(struct catalog){.place = &manual}, &entry, 6000));
    leased.ops = &(struct place_ops){0}; /* a bucket, where its manifest may be in flight */
    entry.file_count = 1;
    assert_false(catalog_is_abandoned(&(struct catalog){.place = &leased}, &entry, 6000));
    backup_name(5000, 1, entry.folder);
    assert_false(catalog_is_abandoned(&(struct catalog){.place = &leased}, &entry, 6000));
}

/* A successor repeats its predecessor's marker, and starts without the shard that it created. */
static void test_chain_spans_markers_and_a_takeover(void **state)
{
    struct place *place = *state;
    struct watch_place places[] = {{.after = 1}, {.after = 7}};
    const struct journal_head head = {
        .chain = 2, .shard_count = 2, .range_count = 1, .places = places};
    const struct journal_item items[] = {
        {.kind = JOURNAL_MARKER, .shard = 1, .previous = 7, .number = 8},
        {.kind = JOURNAL_MARKER, .shard = 2, .previous = 0, .number = 9},
        {.kind = JOURNAL_PUT, .shard = 2, .number = 10, .key = bytes_of_string("k")},
        {.kind = JOURNAL_MARKER, .shard = 1, .previous = 8, .number = 12},
        {.kind = JOURNAL_MARKER, .shard = 1, .previous = 13, .number = 20}, /* a gap */
    };
    for (size_t file = 0; file < 2; file++) {
        char name[BACKUP_PATH_BYTES_MAX];
        struct journal_writer writer;
        journal_file_name(file == 0 ? 1 : journal_takeover_number(1, 1), head.chain, name);
        journal_writer_open(&writer, place, name, &head);
        for (size_t i = 0; i < 3 + 2 * file; i++) {
            journal_writer_put(&writer, &items[i]);
        }
        assert_true(journal_writer_close(&writer));
    }
    struct journal journal;
    struct journal_walk walk;
    struct journal_item item;
    assert_true(journal_list(place, &journal));
    assert_true(journal_walk_open(&walk, &journal, 0, journal.count));
    for (size_t i = 0; i < 4; i++) {
        assert_true(journal_walk_next(&walk, &item));
        assert_int_equal(item.number, items[i].number);
    }
    assert_false(journal_walk_next(&walk, &item));
    assert_true(walk.at < walk.end);
    assert_int_equal(journal_hash_count(&walk.now), 1);
    journal_walk_close(&walk);
    journal_deinit(&journal);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_chain_spans_markers_and_a_takeover, set_up, tear_down),
        cmocka_unit_test(test_retention_count_after_clock_jumps_keeps_the_period),
        cmocka_unit_test(test_retention_unfinished_backup_with_lease_is_left_to_its_successor),
#define PLACE_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
        PLACE_TEST(test_retention_by_age_keeps_the_base_of_the_window),
        PLACE_TEST(test_retention_deletes_old_chains_but_not_the_current_one),
        PLACE_TEST(test_retention_with_a_missing_or_empty_first_file_keeps_the_rest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
