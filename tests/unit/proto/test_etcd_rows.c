/* The head of an etcd keyspace, which the gateways of two releases may share. */
#include "support/base_test.h"

#include "proto/etcd/rows.h"

enum { V0_4_HEAD_BYTES = 110, FLAGS_AT = 5 };

static void test_head_with_the_alarm_keeps_the_format_of_0_4(void **state)
{
    (void)state;
    const uint64_t commits[] = {3, UINT64_MAX};
    for (size_t i = 0; i < 2; i++) {
        uint64_t commit = commits[i];
        struct etcd_head head = etcd_head_first(1);
        head.commit = commit;
        head.is_full = true;
        struct buf bytes = {0};
        etcd_head_encode(&head, &bytes);
        assert_int_equal(bytes.size, V0_4_HEAD_BYTES);
        assert_int_equal(bytes.data[FLAGS_AT], 0);
        assert_true(etcd_head_decode(buf_view(&bytes), &head));
        assert_true(head.is_full);
        assert_int_equal(head.commit, commit);
        buf_deinit(&bytes);
    }
}

static bool survives(struct etcd_retention retention)
{
    struct etcd_head head = etcd_head_first(1);
    head.retention = retention;
    struct buf bytes = {0};
    etcd_head_encode(&head, &bytes);
    bool is_valid = etcd_head_decode(buf_view(&bytes), &head);
    buf_deinit(&bytes);
    assert_false(head.is_full);
    return is_valid && head.retention.kind == retention.kind &&
           head.retention.amount == retention.amount;
}

static void test_head_keeps_only_a_valid_retention(void **state)
{
    (void)state;
    assert_true(survives((struct etcd_retention){ETCD_RETENTION_AUTO, 0}));
    assert_true(survives((struct etcd_retention){ETCD_RETENTION_MANUAL, 0}));
    assert_true(survives((struct etcd_retention){ETCD_RETENTION_REVISIONS, 1}));
    assert_true(survives((struct etcd_retention){ETCD_RETENTION_TIME, ETCD_RETENTION_AMOUNT_MAX}));
    assert_false(survives((struct etcd_retention){ETCD_RETENTION_MANUAL, 1}));
    assert_false(survives((struct etcd_retention){ETCD_RETENTION_REVISIONS, 0}));
    assert_false(survives((struct etcd_retention){ETCD_RETENTION_TIME, UINT64_MAX}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_head_with_the_alarm_keeps_the_format_of_0_4),
        cmocka_unit_test(test_head_keeps_only_a_valid_retention),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
