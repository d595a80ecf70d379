#include "support/base_test.h"

#include "proto/etcd/rows.h"
#include "proto/version_floor.h"

#define SECOND_US UINT64_C(1000000)
#define YEAR_US   (SECOND_US * 3600 * 24 * 365)
#define NOW_US    (VERSION_CLOCK_MIN_US + 2 * YEAR_US)
#define LUA_MAX   INT64_C(99999999999999)

static int64_t renewed(int64_t revision, uint64_t clock_us)
{
    struct etcd_head head = etcd_head_first(1);
    etcd_head_renew(&head, 2, revision, clock_us);
    assert_int_equal(head.compacted, head.revision);
    return head.revision;
}

static void test_renew_with_any_clock_rises_within_14_digits(void **state)
{
    (void)state;
    const int64_t salvaged = INT64_C(10000000000000) + 5;
    const int64_t revisions[] = {1, 5000, salvaged, renewed(1, NOW_US)};
    for (size_t i = 0; i < sizeof(revisions) / sizeof(revisions[0]); i++) {
        for (uint64_t clock_us = 0; clock_us < 300 * YEAR_US; clock_us += YEAR_US / 4) {
            int64_t revision = revisions[i];
            for (int repeat = 0; repeat < 100; repeat++) {
                int64_t next = renewed(revision, clock_us);
                assert_in_range(next, revision + 1, LUA_MAX);
                revision = next;
            }
        }
    }
}

static void test_renew_of_the_same_backup_exceeds_the_writes_in_between(void **state)
{
    (void)state;
    const int64_t saved[] = {7, INT64_C(10000000000000) + 7, (int64_t)(NOW_US - YEAR_US)};
    for (size_t i = 0; i < sizeof(saved) / sizeof(saved[0]); i++) {
        int64_t issued = renewed(saved[i], NOW_US) + 99999;
        assert_in_range(renewed(saved[i], NOW_US + SECOND_US), issued + 1, INT64_MAX);
    }
}

static void test_renew_of_16_digits_keeps_counting_microseconds(void **state)
{
    (void)state;
    assert_int_equal(renewed((int64_t)(NOW_US - YEAR_US), NOW_US), NOW_US);
    assert_int_equal(renewed((int64_t)NOW_US, NOW_US - YEAR_US), NOW_US + VERSION_MARGIN);
    assert_int_equal(renewed((int64_t)NOW_US, 0), NOW_US + VERSION_MARGIN);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_renew_with_any_clock_rises_within_14_digits),
        cmocka_unit_test(test_renew_of_the_same_backup_exceeds_the_writes_in_between),
        cmocka_unit_test(test_renew_of_16_digits_keeps_counting_microseconds),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
