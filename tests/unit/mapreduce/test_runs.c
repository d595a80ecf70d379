/* What map emits, in memory, in sorted runs, and merged: against a plain list of all rows. */
#include "base/rng.h"
#include "mapreduce/groups.h"
#include "mapreduce/runs.h"
#include "support/base_test.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PARTS = 3, KEYS = 50, RUNS = 5, ROWS_A_RUN = 300, PATH = 64 };

static const struct mr_application no_functions;

struct fixture {
    char dir[PATH];
    char paths[RUNS][PATH + 16];
};

static int make_dir(void **state)
{
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    (void)snprintf(fixture->dir, PATH, "/tmp/shardkv-runs-XXXXXX");
    assert_non_null(mkdtemp(fixture->dir));
    for (int i = 0; i < RUNS; i++) {
        (void)snprintf(fixture->paths[i], sizeof(fixture->paths[i]), "%s/%d", fixture->dir, i);
    }
    *state = fixture;
    return 0;
}

static int remove_dir(void **state)
{
    struct fixture *fixture = *state;
    for (int i = 0; i < RUNS; i++) {
        (void)unlink(fixture->paths[i]);
    }
    int error = rmdir(fixture->dir);
    free(fixture);
    return error;
}

static void write_run(const char *path, struct groups *groups, uint32_t parts)
{
    size_t count;
    const struct group *sorted = groups_sort(groups, parts, &count);
    FILE *file = fopen(path, "we");
    assert_non_null(file);
    run_write(file, sorted, count, (struct run_parts){0, parts});
    assert_int_equal(fclose(file), 0);
}

static int add_run(struct merge *merge, const char *path, uint32_t part)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    assert_true(fd >= 0);
    int error = merge_add(merge, fd, part);
    assert_int_equal(close(fd), 0);
    return error;
}

/* Key number `key`: the empty one, prefixes of each other, and zero bytes. */
static struct bytes key_of(uint64_t key, uint8_t out[KEYS])
{
    memset(out, 0, KEYS);
    out[key / 2] = (uint8_t)(key % 2);
    return bytes_of(out, key / 2 + key % 2);
}

static void add(struct groups *groups, uint64_t key, const char *value, size_t size)
{
    uint8_t name[KEYS];
    assert_true(groups_add(groups, key_of(key, name), bytes_of(value, size)));
}

/* Values of one key, one after the other, as they were emitted. */
static void test_merge_gives_each_key_once_with_all_values_in_order(void **state)
{
    struct fixture *fixture = *state;
    struct groups *groups = groups_create(GROUPS_BYTES_MIN, &no_functions);
    struct buf wanted[KEYS] = {0};
    struct rng rng;
    rng_init(&rng, 1);
    for (int run = 0; run < RUNS; run++) {
        for (int row = 0; row < ROWS_A_RUN; row++) {
            char value[600];
            uint64_t key = rng_below(&rng, KEYS);
            int size = snprintf(value, sizeof(value), "%d.%d %*s;", run, row,
                                rng_chance(&rng, 1, 10) ? 500 : 1, "");
            add(groups, key, value, (size_t)size);
            buf_append(&wanted[key], value, (size_t)size);
        }
        write_run(fixture->paths[run], groups, PARTS);
        groups_clear(groups);
    }
    size_t keys = 0, which;
    for (uint32_t part = 0; part < PARTS; part++) {
        struct merge *merge = merge_create();
        struct bytes key, value;
        struct buf before = {0};
        for (int run = 0; run < RUNS; run++) {
            assert_int_equal(add_run(merge, fixture->paths[run], part), 0);
        }
        for (; merge_next_key(merge, &key); keys++) {
            assert_true(keys == 0 || before.size == 0 || bytes_compare(buf_view(&before), key) < 0);
            buf_clear(&before);
            buf_append_bytes(&before, key);
            struct buf all = {0};
            while (merge_next_value(merge, &value)) {
                buf_append_bytes(&all, value);
            }
            uint64_t number = key.size == 0 ? 0 : 2 * (key.size - 1) + 1;
            number += key.size > 0 && key.data[key.size - 1] == 0;
            assert_true(bytes_equal(buf_view(&all), buf_view(&wanted[number])));
            buf_deinit(&all);
        }
        assert_int_equal(merge_error(merge, &which), 0);
        assert_int_equal(merge_bytes_read(merge), merge_bytes(merge));
        merge_destroy(merge);
        buf_deinit(&before);
    }
    assert_int_equal(keys, KEYS);
    for (int i = 0; i < KEYS; i++) {
        buf_deinit(&wanted[i]);
    }
    groups_destroy(groups);
}

static void test_merge_goes_on_when_values_are_left(void **state)
{
    struct fixture *fixture = *state;
    struct groups *groups = groups_create(GROUPS_BYTES_MIN, &no_functions);
    struct merge *merge = merge_create();
    struct bytes key, value;
    size_t which;
    for (int run = 0; run < 2; run++) {
        for (uint64_t i = 0; i < 9; i++) {
            add(groups, i % 3, "value", 5);
        }
        write_run(fixture->paths[run], groups, 1);
        assert_int_equal(add_run(merge, fixture->paths[run], 0), 0);
        groups_clear(groups);
    }
    for (int i = 0; i < 3; i++) {
        assert_true(merge_next_key(merge, &key));
        assert_true(i == 0 || merge_next_value(merge, &value));
    }
    assert_false(merge_next_key(merge, &key));
    assert_int_equal(merge_error(merge, &which), 0);
    merge_destroy(merge);
    groups_destroy(groups);
}

/* ---- combining ---- */

static void sum(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    uint64_t total = 0;
    struct mr_bytes value;
    while (values->next(values, &value)) {
        uint64_t one;
        assert_int_equal(value.size, sizeof(one));
        memcpy(&one, value.data, sizeof(one));
        total += one;
    }
    mr_emit_row(emit, key.data, key.size, &total, sizeof(total));
}

/* A frequent key takes no more memory than a rare one: all of it would be twice what there is. */
static void test_combine_keeps_frequent_keys_small(void **state)
{
    enum { ROWS = 8 * 1024 * 1024, FEW = 10 };
    static const struct mr_application sums = {.combine = sum};
    struct groups *groups = groups_create(GROUPS_BYTES_MIN, &sums);
    uint64_t one = 1, found = 0;
    (void)state;
    for (uint64_t i = 0; i < ROWS; i++) {
        add(groups, i % FEW, (const char *)&one, sizeof(one));
    }
    size_t count;
    const struct group *sorted = groups_sort(groups, 1, &count);
    assert_int_equal(count, FEW);
    for (size_t i = 0; i < count; i++) {
        struct groups_cursor at = {0};
        struct bytes value;
        assert_true(groups_next_value(&sorted[i], &at, &value));
        memcpy(&one, value.data, sizeof(one));
        found += one;
        assert_false(groups_next_value(&sorted[i], &at, &value));
    }
    assert_int_equal(found, ROWS);
    assert_null(groups_error(groups));
    groups_destroy(groups);
}

static void keep(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    struct mr_bytes value;
    while (values->next(values, &value)) {
        mr_emit_row(emit, key.data, key.size, value.data, value.size);
    }
}

static void test_memory_that_is_full_says_so_and_loses_nothing(void **state)
{
    enum { VALUE = 1000 };
    static const struct mr_application keeps = {.combine = keep};
    struct groups *groups = groups_create(GROUPS_BYTES_MIN, &keeps);
    char value[VALUE] = "";
    uint8_t name[KEYS];
    uint64_t added = 0, found = 0;
    (void)state;
    while (groups_add(groups, key_of(added % KEYS, name), bytes_of(value, VALUE))) {
        added++;
    }
    assert_true(added > GROUPS_BYTES_MIN / VALUE / 2);
    size_t count;
    const struct group *sorted = groups_sort(groups, 1, &count);
    for (size_t i = 0; i < count; i++) {
        struct groups_cursor at = {0};
        struct bytes got;
        while (groups_next_value(&sorted[i], &at, &got)) {
            found++;
        }
    }
    assert_null(groups_error(groups));
    assert_int_equal(found, added);
    groups_clear(groups);
    char *large = mem_calloc(1, GROUPS_ROW_BYTES_MAX);
    assert_true(groups_add(groups, BYTES_EMPTY, bytes_of(large, GROUPS_ROW_BYTES_MAX)));
    free(large);
    groups_destroy(groups);
}

static void rename_key(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    (void)key;
    (void)values;
    mr_emit_row(emit, "other", 5, "", 0);
}

static void test_combine_under_another_key_is_an_error(void **state)
{
    static const struct mr_application renames = {.combine = rename_key};
    struct groups *groups = groups_create(GROUPS_BYTES_MIN, &renames);
    size_t count;
    (void)state;
    add(groups, 1, "a", 1);
    add(groups, 1, "b", 1);
    (void)groups_sort(groups, 1, &count);
    assert_non_null(strstr(groups_error(groups), "a key other than"));
    groups_destroy(groups);
}

/* ---- damage ---- */

/* Checksum of all keys and values of all parts; false: something was found to be wrong. */
static bool read_all(const char *path, uint64_t *sum_out)
{
    bool sound = true;
    size_t which;
    struct buf all = {0};
    for (uint32_t part = 0; part < PARTS && sound; part++) {
        struct merge *merge = merge_create();
        struct bytes key, value;
        sound = add_run(merge, path, part) == 0;
        while (sound && merge_next_key(merge, &key)) {
            buf_append_bytes(&all, key);
            while (merge_next_value(merge, &value)) {
                buf_append_bytes(&all, value);
            }
        }
        sound = sound && merge_error(merge, &which) == 0;
        merge_destroy(merge);
    }
    *sum_out = groups_hash(buf_view(&all));
    buf_deinit(&all);
    return sound;
}

static void write_file(const char *path, const uint8_t *bytes, size_t size)
{
    FILE *file = fopen(path, "we");
    assert_non_null(file);
    assert_int_equal(fwrite(bytes, 1, size, file), size);
    assert_int_equal(fclose(file), 0);
}

static void test_any_changed_byte_and_any_lost_end_is_noticed(void **state)
{
    struct fixture *fixture = *state;
    struct groups *groups = groups_create(GROUPS_BYTES_MIN, &no_functions);
    uint64_t wanted, got;
    uint8_t bytes[4096];
    for (uint64_t i = 0; i < 20; i++) {
        add(groups, i % 9, "some value", i % 10);
    }
    write_run(fixture->paths[0], groups, PARTS);
    groups_destroy(groups);
    assert_true(read_all(fixture->paths[0], &wanted));
    FILE *file = fopen(fixture->paths[0], "re");
    assert_non_null(file);
    size_t size = fread(bytes, 1, sizeof(bytes), file);
    assert_int_equal(fclose(file), 0);
    assert_in_range(size, 100, sizeof(bytes) - 1);
    for (size_t i = 0; i < size; i++) {
        for (int bit = 0; bit < 8; bit++) {
            bytes[i] ^= (uint8_t)(1 << bit);
            write_file(fixture->paths[1], bytes, size);
            if (read_all(fixture->paths[1], &got) && got != wanted) {
                fail_msg("bit %d of byte %zu of %zu was changed, and nobody noticed", bit, i, size);
            }
            bytes[i] ^= (uint8_t)(1 << bit);
        }
        write_file(fixture->paths[1], bytes, i);
        assert_false(read_all(fixture->paths[1], &got));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_merge_gives_each_key_once_with_all_values_in_order,
                                        make_dir, remove_dir),
        cmocka_unit_test_setup_teardown(test_merge_goes_on_when_values_are_left, make_dir,
                                        remove_dir),
        cmocka_unit_test(test_combine_keeps_frequent_keys_small),
        cmocka_unit_test(test_memory_that_is_full_says_so_and_loses_nothing),
        cmocka_unit_test(test_combine_under_another_key_is_an_error),
        cmocka_unit_test_setup_teardown(test_any_changed_byte_and_any_lost_end_is_noticed, make_dir,
                                        remove_dir),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
