/* Backups that stand on each other: whatever happened to the rows between them, each gives the rows of its moment, and
 * what does not fit together is no backup. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/rng.h"
#include "backup/write/shard_copy.h"
#include "support/keywords.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { KEYS = 60, BACKUPS = 12, SHARD = 0 };

struct scene {
    char path[128];
    struct place *place;
    struct catalog catalog;
};

/* A shard as its group has it. */
struct model_row {
    uint64_t version; /* 0: there is none */
    uint64_t ttl_ms;
    uint32_t value;
};
struct model {
    uint64_t change;
    struct model_row rows[KEYS];
};

static int set_up(void **state)
{
    struct scene *scene = mem_calloc(1, sizeof(*scene));
    const char *base = getenv("TMPDIR");
    char why[BACKUP_WHY_BYTES];
    (void)snprintf(scene->path, sizeof(scene->path), "%s/shardkv-chain-XXXXXX",
                   base == NULL ? "/tmp" : base);
    assert_non_null(mkdtemp(scene->path));
    scene->place = place_open(&(struct place_address){.path = scene->path}, true, why, sizeof(why));
    assert_non_null(scene->place);
    assert_true(scene->place->ops->claim(scene->place));
    assert_true(catalog_read(scene->place, &scene->catalog));
    *state = scene;
    return 0;
}

static int tear_down(void **state)
{
    struct scene *scene = *state;
    for (size_t i = 0; i < scene->catalog.count; i++) {
        assert_true(backup_remove(scene->place, scene->catalog.entries[i].folder));
    }
    catalog_deinit(&scene->catalog);
    place_close(scene->place);
    int error = rmdir(scene->path);
    free(scene);
    return error;
}

/* ---- words ---- */

static void read_again(struct scene *scene)
{
    catalog_deinit(&scene->catalog);
    assert_true(catalog_read(scene->place, &scene->catalog));
}

static const struct catalog_entry *newest(const struct scene *scene)
{
    return catalog_newest(&scene->catalog);
}

static struct shard_row row_of(const struct model *model, uint32_t i, char key[16], char value[16])
{
    const struct model_row *row = &model->rows[i];
    int key_size = snprintf(key, 16, "k%03" PRIu32, i);
    int value_size = snprintf(value, 16, "%" PRIu32, row->value);
    return (struct shard_row){bytes_of(key, (size_t)key_size), row->version, row->ttl_ms,
                              bytes_of(value, (size_t)value_size)};
}

/* As a server of today sends them: what is known comes without its value. */
static bool put_all(struct shard_copy *copy, const struct model *model)
{
    char key[16];
    char value[16];
    bool good = true;
    for (uint32_t i = 0; good && i < KEYS; i++) {
        struct shard_row row = row_of(model, i, key, value);
        if (row.version <= copy->known_version && row.ttl_ms == 0) {
            row.value = BYTES_EMPTY;
        }
        good = row.version == 0 || shard_copy_put(copy, &row);
    }
    return good && shard_copy_end(copy);
}

/* A backup of one shard; false: there can be no changes, `why` says so. `id` is also when it ended. */
static bool save(struct scene *scene, const struct model *model, uint64_t id, bool whole,
                 char why[sizeof(((struct shard_copy *)0)->why)])
{
    const struct catalog_entry *parent = whole ? NULL : newest(scene);
    struct shard_copy copy;
    char folder[BACKUP_NAME_BYTES_MAX] = "";
    struct manifest_shard shard;
    if (scene->catalog.count > 0) {
        backup_name(id * 1000, id << 32, folder);
        assert_true(scene->place->ops->make_folder(scene->place, folder));
    }
    bool good = shard_copy_open(&copy, &scene->catalog, parent, folder,
                                (struct shard_file_id){id << 32, SHARD, false});
    good = good && put_all(&copy, model);
    assert_true(shard_copy_close(&copy, good));
    memcpy(why, copy.why, sizeof(copy.why));
    if (!good) {
        assert_true(backup_remove(scene->place, folder));
        return false;
    }
    shard = (struct manifest_shard){.file_bytes = copy.writer.offset,
                                    .sums = copy.sums,
                                    .stored = copy.writer.sums,
                                    .changes = copy.writer.id.changes,
                                    .group = 1,
                                    .change = model->change};
    const struct manifest manifest = {.id = id << 32,
                                      .parent = parent != NULL ? parent->manifest.id : 0,
                                      .begun_ms = id * 1000,
                                      .ended_ms = id * 1000,
                                      .shard_count = 1,
                                      .shards = &shard};
    assert_true(manifest_write(&manifest, scene->place, folder));
    read_again(scene);
    return true;
}

static void must_save(struct scene *scene, const struct model *model, uint64_t id, bool whole)
{
    char why[sizeof(((struct shard_copy *)0)->why)];
    if (!save(scene, model, id, whole, why)) {
        fail_msg("%s", why);
    }
}

static void expect_rows(const struct scene *scene, const struct catalog_entry *entry,
                        const struct model *model)
{
    struct shard_rows rows;
    struct shard_row row;
    char key[16];
    char value[16];
    assert_true(shard_rows_open(&rows, &scene->catalog, entry, SHARD));
    for (uint32_t i = 0; i < KEYS; i++) {
        const struct shard_row wanted = row_of(model, i, key, value);
        if (wanted.version != 0) {
            assert_int_equal(shard_rows_next(&rows, &row), SHARD_FILE_ROW);
            assert_true(bytes_equal(row.key, wanted.key));
            assert_int_equal(row.version, wanted.version);
            assert_int_equal(row.ttl_ms, wanted.ttl_ms);
            assert_true(bytes_equal(row.value, wanted.value));
        }
    }
    assert_int_equal(shard_rows_next(&rows, &row), SHARD_FILE_END);
    assert_int_equal(shard_rows_next(&rows, &row), SHARD_FILE_END);
    shard_rows_close(&rows);
}

static void change_some(struct model *model, struct rng *rng, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        struct model_row *row = &model->rows[rng_below(rng, KEYS)];
        uint64_t kind = rng_below(rng, 4);
        model->change++;
        *row = kind == 0 ? (struct model_row){0}
                         : (struct model_row){.version = model->change,
                                              .ttl_ms = kind == 1 ? 1 + rng_below(rng, 999) : 0,
                                              .value = (uint32_t)rng_below(rng, 1000)};
    }
}

/* Time goes on: what expires has less time left, or is gone, and its version stays. */
static void let_time_pass(struct model *model)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        struct model_row *row = &model->rows[i];
        if (row->ttl_ms > 0) {
            row->ttl_ms = row->ttl_ms > 100 ? row->ttl_ms - 100 : 0;
            *row = row->ttl_ms > 0 ? *row : (struct model_row){0};
        }
    }
}

/* ---- tests ---- */

static void test_chain_gives_the_rows_of_every_moment(void **state)
{
    struct scene *scene = *state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct rng rng;
        struct model models[BACKUPS];
        struct model model = {0};
        rng_init(&rng, seed);
        for (uint32_t i = 0; i < BACKUPS; i++) {
            let_time_pass(&model);
            change_some(&model, &rng, i == 0 ? 2 * KEYS : (uint32_t)rng_below(&rng, KEYS / 2));
            models[i] = model;
            must_save(scene, &model, i + 1, rng_below(&rng, 6) == 0);
        }
        assert_int_equal(scene->catalog.count, BACKUPS);
        for (uint32_t i = 0; i < BACKUPS; i++) {
            expect_rows(scene, &scene->catalog.entries[i], &models[i]);
        }
        for (size_t i = 0; i < scene->catalog.count; i++) {
            assert_true(backup_remove(scene->place, scene->catalog.entries[i].folder));
        }
        read_again(scene);
    }
}

static void test_chain_carries_only_what_changed(void **state)
{
    struct scene *scene = *state;
    struct model model = {.change = KEYS};
    for (uint32_t i = 0; i < KEYS; i++) {
        model.rows[i] = (struct model_row){.version = i + 1, .value = i};
    }
    must_save(scene, &model, 1, false);
    must_save(scene, &model, 2, false);
    assert_int_equal(newest(scene)->manifest.shards[0].stored.rows, 0);
    model.rows[7] = (struct model_row){.version = ++model.change, .value = 1000};
    model.rows[9] = (struct model_row){0};
    must_save(scene, &model, 3, false);
    assert_int_equal(newest(scene)->manifest.shards[0].stored.rows, 2);
    assert_int_equal(newest(scene)->manifest.shards[0].sums.rows, KEYS - 1);
    expect_rows(scene, newest(scene), &model);
}

/* As after a restore into a cluster of the same name: old numbers, other rows. */
static void test_chain_refuses_rows_of_another_history(void **state)
{
    struct scene *scene = *state;
    char why[sizeof(((struct shard_copy *)0)->why)];
    struct model model = {.change = 100, .rows[3] = {.version = 100, .value = 1}};
    must_save(scene, &model, 1, false);
    model = (struct model){.change = 7, .rows[5] = {.version = 7, .value = 2}};
    assert_false(save(scene, &model, 2, false, why));
    assert_non_null(strstr(why, "history has diverged"));
    must_save(scene, &model, 2, true);
    expect_rows(scene, newest(scene), &model);
}

static void test_chain_with_a_damaged_or_missing_part_is_found(void **state)
{
    struct scene *scene = *state;
    struct rng rng;
    struct model model = {0};
    struct shard_rows rows;
    struct shard_row row;
    char why[sizeof(((struct shard_copy *)0)->why)];
    rng_init(&rng, 1);
    for (uint32_t i = 1; i <= 3; i++) {
        change_some(&model, &rng, KEYS);
        must_save(scene, &model, i, false);
    }
    assert_true(catalog_is_linked(&scene->catalog));
    char name[BACKUP_PATH_BYTES_MAX];
    place_name(scene->catalog.entries[1].folder, "shard-00000.rows", name);
    assert_true(scene->place->ops->remove(scene->place, name));
    assert_false(shard_rows_open(&rows, &scene->catalog, newest(scene), SHARD));
    assert_non_null(strstr(rows.why, name));
    shard_rows_close(&rows);
    assert_false(save(scene, &model, 4, false, why)); /* so this one will be whole */
    assert_non_null(strstr(why, "missing"));
    /* Without its manifest nobody knows of it. */
    assert_true(backup_remove(scene->place, scene->catalog.entries[1].folder));
    read_again(scene);
    assert_false(catalog_is_linked(&scene->catalog));
    assert_false(shard_rows_open(&rows, &scene->catalog, newest(scene), SHARD));
    assert_non_null(strstr(rows.why, "which is missing"));
    shard_rows_close(&rows);
    assert_true(shard_rows_open(&rows, &scene->catalog, &scene->catalog.entries[0], SHARD));
    assert_int_equal(shard_rows_next(&rows, &row), SHARD_FILE_ROW);
    shard_rows_close(&rows);
}

static void test_chain_ends_before_it_is_too_long(void **state)
{
    struct scene *scene = *state;
    char why[sizeof(((struct shard_copy *)0)->why)];
    struct model model = {.change = 1, .rows[3] = {.version = 1, .value = 1}};
    for (uint32_t i = 1; i <= BACKUP_CHAIN_MAX; i++) {
        model.rows[i % KEYS] = (struct model_row){.version = ++model.change, .value = i};
        must_save(scene, &model, i, false);
    }
    expect_rows(scene, newest(scene), &model);
    assert_false(save(scene, &model, BACKUP_CHAIN_MAX + 1, false, why));
    assert_non_null(strstr(why, "60 backups"));
    must_save(scene, &model, BACKUP_CHAIN_MAX + 1, true);
    expect_rows(scene, newest(scene), &model);
}

static void test_chain_ends_before_it_exceeds_its_memory(void **state)
{
    struct scene *scene = *state;
    char why[sizeof(((struct shard_copy *)0)->why)];
    struct model model = {.change = 1, .rows[3] = {.version = 1, .value = 1}};
    must_save(scene, &model, 1, false);
    scene->catalog.merge_bytes_max = BACKUP_BLOCK_BYTES;
    must_save(scene, &model, 2, false);
    scene->catalog.merge_bytes_max = 1;
    assert_false(save(scene, &model, 3, false, why));
    assert_non_null(strstr(why, "memory budget"));
    must_save(scene, &model, 3, true);
}

static void test_catalog_finds_a_backup_by_the_beginning_of_its_name(void **state)
{
    struct scene *scene = *state;
    struct model model = {0};
    char why[BACKUP_WHY_BYTES];
    assert_null(catalog_find(&scene->catalog, "", why, sizeof(why)));
    assert_non_null(strstr(why, "no file 'manifest'"));
    must_save(scene, &model, 1, false);
    must_save(scene, &model, 2, false);
    const struct catalog_entry *entries = scene->catalog.entries;
    assert_string_equal(entries[0].name, "19700101T000001Z-00000001");
    assert_ptr_equal(catalog_find(&scene->catalog, "", why, sizeof(why)), &entries[1]);
    assert_ptr_equal(catalog_find(&scene->catalog, "19700101T000001", why, sizeof(why)),
                     &entries[0]);
    assert_ptr_equal(catalog_find(&scene->catalog, "0000000200000000", why, sizeof(why)),
                     &entries[1]);
    assert_null(catalog_find(&scene->catalog, "1970", why, sizeof(why)));
    assert_non_null(strstr(why, "give the full backup name"));
    assert_null(catalog_find(&scene->catalog, "2026", why, sizeof(why)));
    assert_keywords(why, "no backup & '2026'");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define SCENE_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
        SCENE_TEST(test_chain_gives_the_rows_of_every_moment),
        SCENE_TEST(test_chain_carries_only_what_changed),
        SCENE_TEST(test_chain_refuses_rows_of_another_history),
        SCENE_TEST(test_chain_with_a_damaged_or_missing_part_is_found),
        SCENE_TEST(test_chain_ends_before_it_is_too_long),
        SCENE_TEST(test_chain_ends_before_it_exceeds_its_memory),
        SCENE_TEST(test_catalog_finds_a_backup_by_the_beginning_of_its_name),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
