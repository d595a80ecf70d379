/* How the Raft log is sized from the memtable and the disk. */
#include "support/base_test.h"

#include "server/server_room.h"

#define MIB ((uint64_t)1 << 20)
#define GIB ((uint64_t)1 << 30)

struct sizes {
    uint64_t flag, memtable, disk;
};

static uint64_t flush_log_bytes(struct sizes sizes)
{
    static struct server server;
    server.node = node_options_default();
    server.settings.flush_log_bytes = sizes.flag;
    if (sizes.flag != 0) {
        server.node.flush_log_bytes = sizes.flag;
    }
    server.memtable_bytes = sizes.memtable;
    server_room_fit_log_to(&server, sizes.disk);
    return server.node.flush_log_bytes;
}

static void test_flush_size_follows_the_memtable_that_fits_the_disk(void **state)
{
    (void)state;
    assert_int_equal(flush_log_bytes((struct sizes){0, 256 * MIB, 100 * GIB}), 256 * MIB);
    assert_int_equal(flush_log_bytes((struct sizes){0, 256 * MIB, 40 * GIB}), 128 * MIB);
    assert_int_equal(flush_log_bytes((struct sizes){0, 256 * MIB, 20 * GIB}), 64 * MIB);
    assert_int_equal(flush_log_bytes((struct sizes){0, 256 * MIB, GIB}), 16 * MIB);
    assert_int_equal(flush_log_bytes((struct sizes){0, 8 * MIB, 100 * GIB}), 64 * MIB);
    assert_int_equal(flush_log_bytes((struct sizes){0, 0, 100 * GIB}), 64 * MIB);
}

static void test_explicit_flush_size_ignores_the_memtable(void **state)
{
    (void)state;
    assert_int_equal(flush_log_bytes((struct sizes){2 * MIB, 256 * MIB, 100 * GIB}), 2 * MIB);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_flush_size_follows_the_memtable_that_fits_the_disk),
        cmocka_unit_test(test_explicit_flush_size_ignores_the_memtable),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
