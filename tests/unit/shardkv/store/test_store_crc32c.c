/* The CRC-32C override against the function that it replaces in the installed RocksDB. */
#include "support/base_test.h"

#include "base/rng.h"
#include "interpose/store_crc32c.h"

#include <dlfcn.h>
#include <rocksdb/c.h>

typedef uint32_t (*extend_fn)(uint32_t crc, const char *data, size_t size);

static extend_fn find_extend(void *scope)
{
    union {
        void *symbol;
        extend_fn function;
    } found = {.symbol = dlsym(scope, STORE_CRC32C_SYMBOL)};
    assert_non_null(found.symbol);
    return found.function;
}

static void test_store_crc32c_matches_rocksdb(void **state)
{
    (void)state;
    static char data[70000];
    store_crc32c_link();
    rocksdb_options_destroy(rocksdb_options_create()); /* keeps the library linked */
    extend_fn ours = find_extend(RTLD_DEFAULT);
    extend_fn original = find_extend(RTLD_NEXT);
#if defined(__x86_64__)
    assert_true(ours != original);
#endif
    struct rng rng;
    rng_init(&rng, 1);
    for (size_t i = 0; i < sizeof(data); i++) {
        data[i] = (char)rng_next(&rng);
    }
    for (size_t size = 0; size < sizeof(data) - 8; size += size < 7000 ? 1 : 997) {
        uint32_t crc = (uint32_t)rng_next(&rng);
        const char *start = data + rng_below(&rng, 8);
        assert_int_equal(ours(crc, start, size), original(crc, start, size));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_store_crc32c_matches_rocksdb)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
