/* A read never reports that its key last changed earlier than it did. */
#include "unit/shardkv/machine/kv_groups_fixture.h"

static uint64_t last_change(struct kv_single *single)
{
    struct buf value = {0};
    (void)kv_single_get(single, 0, "k", &value);
    buf_deinit(&value);
    uint64_t index = 0;
    struct reader ages = reader_of(kv_machine_read_ages(single->replica.machine, &index));
    assert_int_equal(index, single->log.last_index);
    index -= get_varint(&ages);
    assert_true(reader_done(&ages));
    return index;
}

static void test_writes_count_only_for_their_key(void **state)
{
    struct kv_single *a = &((struct fixture *)*state)->a;
    all_to_a(*state);
    const enum op_kind kinds[] = {OP_PUT, OP_APPEND, OP_DELETE};
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        (void)kv_single_op(a, 0, &(struct op){.kind = kinds[i], .key = KEY("k")});
        (void)kv_single_put(a, 0, "other", "v");
        assert_int_equal(last_change(a), a->log.last_index - 1);
    }
}

static void test_expiry_and_removal_count(void **state)
{
    struct kv_single *a = &((struct fixture *)*state)->a;
    all_to_a(*state);
    (void)kv_single_op(a, 0, &(struct op){.kind = OP_PUT_TTL, .key = KEY("k"), .ttl_ms = 1000});
    a->log.time_ms += 1000;
    (void)kv_single_put(a, 0, "other", "v");
    assert_int_equal(last_change(a), a->log.last_index);
    assert_int_equal(verb(a, KV_COMMAND_REMOVE_ENDED, 0, 0, 0), 0);
    assert_int_equal(last_change(a), a->log.last_index);
}

static void test_loaded_state_counts(void **state)
{
    struct kv_single *a = &((struct fixture *)*state)->a;
    all_to_a(*state);
    (void)kv_single_put(a, 0, "k", "v");
    assert_int_equal(a->replica.sm.ops->flush(a->replica.sm.sm), 0);
    kv_replica_crash(&a->replica, 0);
    assert_int_equal(last_change(a), a->log.last_index);
}

static void test_migration_counts_for_an_absent_key(void **state)
{
    struct fixture *fixture = *state;
    all_to_a(fixture);
    shard_0_to_b(fixture);
    assert_int_equal(kv_copy_shard(&fixture->a, &fixture->b, 0, 2, 1000), 0);
    assert_int_equal(last_change(&fixture->b), fixture->b.log.last_index);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SCENARIO(test_writes_count_only_for_their_key),
        SCENARIO(test_expiry_and_removal_count),
        SCENARIO(test_loaded_state_counts),
        SCENARIO(test_migration_counts_for_an_absent_key),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
