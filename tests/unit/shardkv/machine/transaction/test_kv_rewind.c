/* The marks that a forced recovery sets in etcd keyspaces (shardkv/machine/migration/kv_rewind.c). */
#include "support/kv_fixture.h"

#include "proto/etcd/rows.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"

#define NOW_US UINT64_C(1800000000000000)
#define HEAD   "etcd:{a}h"

enum { SHARD = 1 }; /* of HEAD, among two */

static struct kv_single single;

static int set_up(void **state)
{
    (void)state;
    single = (struct kv_single){0};
    kv_single_open(&single, 1);
    return kv_single_config(&single, 1, 2, (const uint64_t[]){1, 1}, (const uint64_t[]){0, 0});
}

static int tear_down(void **state)
{
    (void)state;
    kv_single_close(&single);
    return 0;
}

static void put_head(const char *key)
{
    const struct etcd_head head = etcd_head_first(1);
    struct buf value = {0};
    etcd_head_encode(&head, &value);
    const struct op put = {
        .kind = OP_PUT, .shard = SHARD, .key = KEY(key), .value = buf_view(&value)};
    assert_int_equal(kv_single_op(&single, 0, &put).error, 0);
    buf_deinit(&value);
}

static struct etcd_head get_head(const char *key)
{
    struct etcd_head head;
    struct buf value = {0};
    assert_int_equal(kv_single_get(&single, SHARD, key, &value).error, 0);
    assert_true(etcd_head_decode(bytes_of(value.data, value.size - 1), &head));
    buf_deinit(&value);
    return head;
}

static void begin_recovery(void)
{
    const struct kv_command command = {.kind = KV_COMMAND_RECOVERY_BEGIN, .number = NOW_US};
    assert_int_equal(kv_single_run(&single, &command), 0);
}

static void end_recovery(uint64_t config)
{
    struct buf verdicts = {0};
    kv_verdict_encode(
        &(struct kv_verdict){.kind = KV_VERDICT_CURRENT, .shard = SHARD, .number = config},
        &verdicts);
    const struct kv_command command = {
        .kind = KV_COMMAND_RECOVERY_VERDICTS, .number = config, .rows = buf_view(&verdicts)};
    assert_int_equal(kv_single_run(&single, &command), 0);
    buf_deinit(&verdicts);
}

static void test_recovery_marks_every_head_and_nothing_else(void **state)
{
    (void)state;
    const char *const keys[] = {HEAD,         "etcd:{ab}h", "etcd:{z}h",
                                "etcd:{a}hh", "etcd:{ }h",  "etcd:h"};
    struct buf value = {0};
    for (size_t i = 0; i < 6; i++) {
        put_head(keys[i]);
    }
    uint64_t version = kv_single_put(&single, SHARD, "etcd:{old}h", "old").version;
    begin_recovery();
    end_recovery(1);
    for (size_t i = 0; i < 6; i++) {
        assert_int_equal(get_head(keys[i]).is_rewound, i < 3);
    }
    assert_int_equal(kv_single_get(&single, SHARD, "etcd:{old}h", &value).version, version);
    assert_in_range(kv_single_get(&single, SHARD, HEAD, &value).version, NOW_US, NOW_US + 3);
    buf_deinit(&value);
}

static void test_recovery_marks_a_frozen_shard_when_it_returns(void **state)
{
    (void)state;
    const uint64_t none[] = {1, 0};
    const uint64_t own[] = {1, 1};
    put_head(HEAD);
    assert_int_equal(kv_single_config(&single, 2, 2, none, own), 0);
    begin_recovery();
    assert_int_equal(kv_single_config(&single, 3, 2, own, own), 0);
    end_recovery(3);
    assert_true(get_head(HEAD).is_rewound);
}

static void run_part(enum txn_verb verb, uint64_t sequence, struct bytes steps)
{
    struct buf packed = {0};
    char home[] = "a";
    while (shard_of_key(KEY(home), 2) == SHARD) {
        home[0]++;
    }
    txn_part_put(&packed, &(struct txn_part){.verb = verb,
                                             .id = {{1, 2}},
                                             .owner_ms = TXN_OWNER_MS,
                                             .home = KEY(home),
                                             .steps = steps});
    const struct op op = {.kind = OP_TXN_PART,
                          .shard = SHARD,
                          .sequence = sequence,
                          .key = KEY(HEAD),
                          .value = buf_view(&packed)};
    assert_int_equal(kv_single_op(&single, 1, &op).error, 0);
    buf_deinit(&packed);
}

static void test_commit_prepared_before_recovery_keeps_the_mark(void **state)
{
    (void)state;
    struct etcd_head next = etcd_head_first(1);
    struct buf value = {0};
    struct buf steps = {0};
    next.revision = 2;
    etcd_head_encode(&next, &value);
    txn_put(&steps,
            &(struct txn_step){.kind = TXN_PUT, .key = KEY(HEAD), .value = buf_view(&value)}, 1);
    put_head(HEAD);
    run_part(TXN_PREPARE, 1, buf_view(&steps));
    begin_recovery();
    end_recovery(1);
    run_part(TXN_FINISH, 2, BYTES_EMPTY);
    assert_int_equal(get_head(HEAD).revision, 2);
    assert_true(get_head(HEAD).is_rewound);
    buf_deinit(&value);
    buf_deinit(&steps);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_recovery_marks_every_head_and_nothing_else, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_recovery_marks_a_frozen_shard_when_it_returns, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_commit_prepared_before_recovery_keeps_the_mark, set_up,
                                        tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
