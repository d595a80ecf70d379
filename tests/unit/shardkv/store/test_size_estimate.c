/* Size estimates over RocksDB behind a write buffer, wherever the rows are. */
#include "unit/base/vfs_test.h"

#include "base/rng.h"
#include "shardkv/store/space/size_estimate.h"
#include "shardkv/store/write_buffer.h"

enum { ROWS = 20000, RANDOM_BYTES = 80, VALUE_BYTES = 400 };

static void write_rows(const struct store *store)
{
    struct rng rng;
    rng_init(&rng, 1);
    struct store_batch *batch = store->ops->batch_create(store->store);
    for (uint32_t i = 0; i < ROWS; i++) {
        char key[40];
        uint8_t value[VALUE_BYTES] = {0};
        for (size_t k = 0; k < RANDOM_BYTES; k++) {
            value[k * VALUE_BYTES / RANDOM_BYTES / 100 * 100 + k % 20] = (uint8_t)rng_next(&rng);
        }
        snprintf(key, sizeof(key), "user/%08u/private", i * 7919 % ROWS);
        store->ops->batch_put(batch, bytes_of_string(key), bytes_of(value, sizeof(value)));
    }
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
}

static uint64_t check_median(const struct store *store, const char *from, const char *to,
                             const char *expected)
{
    struct size_estimate *estimate = size_estimate_create(store);
    struct buf key = {0};
    uint64_t bytes = size_estimate_bytes(estimate, bytes_of_string(from), bytes_of_string(to));
    size_estimate_median(estimate, bytes_of_string(from), bytes_of_string(to), &key);
    buf_append(&key, "", 1);
    assert_string_equal((const char *)key.data, expected);
    buf_deinit(&key);
    size_estimate_destroy(estimate);
    return bytes;
}

static uint64_t check(const struct store *store)
{
    (void)check_median(store, "user/00002", "user/00008", "user/00005");
    (void)check_median(store, "user/00002000", "user/00002001", "");
    assert_int_equal(check_median(store, "v", "w", ""), 0);
    return check_median(store, "u", "v", "user/0001");
}

static void test_estimate_is_similar_in_buffer_memtable_and_files(void **state)
{
    struct store below, store;
    char why[256] = "";
    const struct store_rocksdb_options options = {.table_bytes_min = 1 << 30};
    assert_int_equal(
        store_rocksdb_open(path_in(*state, "store"), &options, &below, why, sizeof(why)), 0);
    assert_int_equal(write_buffer_open(&below, NULL, &store), 0);
    write_rows(&store);
    uint64_t buffered = check(&store);
    write_buffer_close(&store);
    assert_int_equal(
        below.ops->approximate_bytes(below.store, bytes_of_string("u"), bytes_of_string("v")), 0);
    uint64_t in_memtable = check(&below);
    assert_int_equal(below.ops->flush(below.store), 0);
    uint64_t on_disk = check(&below);
    assert_in_range(on_disk, ROWS * RANDOM_BYTES, ROWS * VALUE_BYTES / 2);
    assert_in_range(100 * buffered / on_disk, 85, 115);
    assert_in_range(100 * in_memtable / on_disk, 75, 135);
    store_rocksdb_close(&below);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_estimate_is_similar_in_buffer_memtable_and_files,
                                        place_create, place_destroy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
