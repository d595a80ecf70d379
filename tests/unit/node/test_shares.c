#include "node/memory/shares.h"

#include "cluster/placement/topology.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define MIB (UINT64_C(1) << 20)

static void test_shares_with_enough_memory_add_up_to_the_total(void **state)
{
    (void)state;
    for (uint64_t total = 1024 * MIB; total <= UINT64_C(4) << 40; total *= 2) {
        struct memory_shares shares = memory_shares_default(total);
        assert_int_equal(memory_shares_fill(&shares, total, 3), 0);
        uint64_t sum =
            shares.node + shares.controller + shares.gateway + shares.backups + 3 * shares.replica;
        assert_in_range(sum, total - 2, total);
    }
}

static void test_shares_of_the_smallest_node_keep_their_minimums(void **state)
{
    (void)state;
    struct memory_shares shares = memory_shares_default(192 * MIB);
    shares.gateway = shares.backups = 0;
    assert_int_equal(memory_shares_fill(&shares, 192 * MIB, 1), 128 * MIB);
    assert_int_equal(shares.replica, TOPOLOGY_REPLICA_BYTES_MIN);
}

static void test_shares_of_a_crowded_node_come_from_its_own(void **state)
{
    (void)state;
    struct memory_shares shares = memory_shares_default(1024 * MIB);
    shares.gateway = shares.backups = 0;
    assert_int_equal(memory_shares_fill(&shares, 1024 * MIB, 6), 0);
    assert_int_equal(shares.node, 160 * MIB);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_shares_with_enough_memory_add_up_to_the_total),
        cmocka_unit_test(test_shares_of_the_smallest_node_keep_their_minimums),
        cmocka_unit_test(test_shares_of_a_crowded_node_come_from_its_own),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
