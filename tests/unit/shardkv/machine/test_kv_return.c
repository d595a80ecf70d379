/* A shard that is on its way and wanted back (kv_return.c): group 1 gives shard 0 to group 2 under
 * config 2, and config 4 gives it back. */
#include "support/kv_fixture.h"

#include "proto/config.h"
#include <stdlib.h>

struct fixture {
    struct kv_single source;      /* group 1 */
    struct kv_single destination; /* group 2 */
};

static int config_to(struct kv_single *single, enum kv_command_kind kind, uint64_t number,
                     uint64_t owner, uint64_t source)
{
    struct config *config = test_config(number, 1, &owner, &source);
    struct buf bytes = {0};
    config_encode(config, &bytes);
    int answer =
        kv_single_run(single, &(struct kv_command){.kind = kind, .config = buf_view(&bytes)});
    buf_deinit(&bytes);
    config_free(config);
    return answer;
}

static void config_both(struct fixture *fixture, uint64_t number, uint64_t owner, uint64_t source)
{
    assert_int_equal(config_to(&fixture->source, KV_COMMAND_CONFIG_ON, number, owner, source), 0);
    assert_int_equal(config_to(&fixture->destination, KV_COMMAND_CONFIG_ON, number, owner, source),
                     0);
}

static void hand_over(struct kv_single *source, uint64_t number)
{
    assert_int_equal(kv_single_run(source, &(struct kv_command){.kind = KV_COMMAND_HAND_OVER,
                                                                .number = number,
                                                                .group = 2}),
                     0);
    assert_int_equal(kv_single_state(source, 0), SHARD_FROZEN);
}

static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    kv_single_open(&fixture->source, 1);
    kv_single_open(&fixture->destination, 2);
    config_both(fixture, 1, 1, 0);
    assert_int_equal(kv_single_put(&fixture->source, 0, "key", "value").error, 0);
    config_both(fixture, 2, 2, 1);
    hand_over(&fixture->source, 2);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    kv_single_close(&fixture->source);
    kv_single_close(&fixture->destination);
    test_free(fixture);
    return 0;
}

static int run(struct kv_single *single, enum kv_command_kind kind, uint64_t number)
{
    return kv_single_run(
        single, &(struct kv_command){.kind = kind, .number = number, .group = 2, .until = 4});
}

static int ask_source(struct fixture *fixture, uint64_t number)
{
    return kv_move_check(fixture->source.replica.machine, 0, number, 2);
}

static bool is_settled(struct kv_single *single)
{
    struct kv_table *table = kv_machine_table(single->replica.machine);
    bool settled = kv_table_is_settled(table);
    kv_table_unref(table);
    return settled;
}

/* Totals may have been told since, so the other group may serve it. */
static void test_released_shard_is_not_taken_back(void **state)
{
    struct fixture *fixture = *state;
    assert_true(kv_move_is_held(fixture->source.replica.machine, 0, 2));
    assert_int_equal(run(&fixture->source, KV_COMMAND_RELEASE, 2), 0);
    assert_false(kv_move_is_held(fixture->source.replica.machine, 0, 2));
    assert_int_equal(run(&fixture->source, KV_COMMAND_TAKE_BACK, 2), ERR_EXISTS);
    assert_int_equal(ask_source(fixture, 2), 0);
    assert_false(is_settled(&fixture->source));
    assert_int_equal(kv_copy_shard(&fixture->source, &fixture->destination, 0, 2, 4096), 0);
    assert_int_equal(kv_single_state(&fixture->destination, 0), SHARD_SERVING);
}

/* Who froze it did not know that a Release is to be written: totals may have been told at any time. */
static void test_shard_frozen_by_the_rules_of_before_is_not_taken_back(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(run(&fixture->source, KV_COMMAND_TAKE_BACK, 2), 0);
    assert_int_equal(config_to(&fixture->source, KV_COMMAND_CONFIG_ON, 3, 1, 2), 0);
    assert_int_equal(config_to(&fixture->source, KV_COMMAND_CONFIG, 4, 2, 1), 0);
    assert_int_equal(kv_single_state(&fixture->source, 0), SHARD_FROZEN);
    assert_int_equal(run(&fixture->source, KV_COMMAND_TAKE_BACK, 4), ERR_EXISTS);
}

static void test_shard_taken_back_is_not_to_be_had_and_serves_when_it_is_given_back(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    struct buf value = {0};
    assert_int_equal(run(source, KV_COMMAND_TAKE_BACK, 2), 0);
    assert_int_equal(run(source, KV_COMMAND_TAKE_BACK, 2), ERR_EXISTS); /* twice is once */
    assert_int_equal(run(source, KV_COMMAND_RELEASE, 2), ERR_NOT_FOUND);
    assert_int_equal(ask_source(fixture, 2), ERR_NOT_FOUND);
    assert_int_equal(run(source, KV_COMMAND_DROP, 2),
                     0); /* says 'dropped before', and does nothing */
    assert_true(is_settled(source));
    assert_int_equal(kv_single_put(source, 0, "key", "no").error, ERR_WRONG_GROUP);
    assert_int_equal(source->replica.sm.ops->flush(source->replica.sm.sm), 0);
    kv_replica_crash(&source->replica, 0); /* the disk remembers it */
    assert_int_equal(config_to(source, KV_COMMAND_CONFIG_ON, 3, 2, 2), 0); /* says nothing new */
    assert_true(is_settled(source));
    assert_int_equal(config_to(source, KV_COMMAND_CONFIG_ON, 4, 1, 2), 0);
    assert_int_equal(kv_single_state(source, 0), SHARD_SERVING);
    assert_int_equal(kv_single_get(source, 0, "key", &value).error, 0);
    assert_string_equal((const char *)value.data, "value");
    buf_deinit(&value);
    assert_int_equal(config_to(source, KV_COMMAND_CONFIG_ON, 5, 2, 1), 0); /* and leaves as ever */
    hand_over(source, 5);
    assert_int_equal(ask_source(fixture, 5), 0);
}

static void test_destination_gives_up_and_installs_nothing_late(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *destination = &fixture->destination;
    assert_int_equal(run(destination, KV_COMMAND_GIVE_UP, 1), ERR_EXISTS); /* of another config */
    assert_int_equal(run(destination, KV_COMMAND_GIVE_UP, 2), 0);
    assert_false(is_settled(destination)); /* rows may be there */
    assert_int_equal(run(destination, KV_COMMAND_STEP, 2), 0);
    assert_true(is_settled(destination));
    struct kv_table *table = kv_machine_table(destination->replica.machine);
    uint64_t generation = table->shards[0].generation;
    kv_table_unref(table);
    assert_int_equal(kv_single_run(destination, &(struct kv_command){.kind = KV_COMMAND_INSTALL,
                                                                     .number = 2,
                                                                     .generation = generation}),
                     ERR_EXISTS);
    assert_int_equal(kv_single_put(destination, 0, "key", "no").error, ERR_SHARD_MOVING);
    /* Still its own by config 3, and empty: it must not be served. */
    assert_int_equal(config_to(destination, KV_COMMAND_CONFIG_ON, 3, 2, 2), 0);
    assert_int_equal(kv_single_state(destination, 0), SHARD_PULLING);
    assert_int_equal(config_to(destination, KV_COMMAND_CONFIG_ON, 4, 1, 2), 0);
    assert_int_equal(kv_single_state(destination, 0), SHARD_ABSENT);
}

#define RETURN_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        RETURN_TEST(test_released_shard_is_not_taken_back),
        RETURN_TEST(test_shard_frozen_by_the_rules_of_before_is_not_taken_back),
        RETURN_TEST(test_shard_taken_back_is_not_to_be_had_and_serves_when_it_is_given_back),
        RETURN_TEST(test_destination_gives_up_and_installs_nothing_late),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
