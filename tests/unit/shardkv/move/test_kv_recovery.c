/* Migrations after the forced recovery of a group. */
#include "unit/shardkv/move/recovery_world.h"

#include "shardkv/machine/watch/change_log.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Only shard 0 ever moves. */
static void assign(struct world *world, uint64_t owner, bool ahead)
{
    make_jobs(world, (const uint64_t[SHARDS]){owner, 1, 2, 3, 1, 2}, ahead);
    run_for(world, 5000);
}

static int put(struct world *world, uint32_t group, uint32_t shard, const char *value)
{
    return kv_single_put(&world->groups[group].single, shard, "key", value).error;
}

/* Group 1 has shard 0 with the value "old". `kept` gets the length of each log. */
static struct world *open_with_old_value(size_t kept[GROUPS])
{
    struct world *world = open_without_clients(1, test_calloc(1, sizeof(struct seen)));
    world->quiet = true;
    assign(world, 1, false);
    assert_int_equal(put(world, 0, 0, "old"), 0);
    for (uint32_t g = 0; g < GROUPS; g++) {
        kept[g] = world->groups[g].single.log.count;
    }
    return world;
}

static void close_with_value(struct world *world, uint32_t group, const char *wanted)
{
    struct buf value = {0};
    run_for(world, 60000);
    assert_true(is_at_rest(world));
    assert_int_equal(kv_single_get(&world->groups[group].single, 0, "key", &value).error, 0);
    assert_string_equal(value.data, wanted);
    check_nothing_left(world);
    buf_deinit(&value);
    test_free(world->seen);
    world_close(world);
}

static void expect_attention(const struct world *world, const char *words)
{
    char text[TEXT_BYTES_MAX];
    mover_attention(world->groups[0].mover, text, sizeof(text));
    assert_non_null(strstr(text, words));
}

static void test_recovery_with_silent_owner_withholds_only_its_shard(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    assign(world, 2, true);
    assert_int_equal(put(world, 1, 0, "new"), 0);
    world->groups[1].is_down = true;
    recover(world, 0, kept[0]);
    run_for(world, 30000);
    assert_int_equal(put(world, 0, 0, "lost"), ERR_SHARD_MOVING);
    assert_int_equal(put(world, 0, 1, "served"), 0);
    expect_attention(world, "--without=2");
    world->groups[1].is_down = false;
    close_with_value(world, 1, "new");
}

static void test_recovery_with_pending_return_fetches_the_newer_copy(void **state)
{
    (void)state;
    for (int ahead = 0; ahead < 2; ahead++) {
        size_t kept[GROUPS];
        struct world *world = open_with_old_value(kept);
        assign(world, 2, true);
        assert_int_equal(put(world, 1, 0, "new"), 0);
        world->groups[0].is_down = true;
        assign(world, 1, ahead);
        recover(world, 0, kept[0]);
        close_with_value(world, 0, "new");
    }
}

static void test_recovery_after_completed_return_serves_the_only_copy(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    assign(world, 2, true);
    assign(world, 1, true);
    recover(world, 0, kept[0]);
    close_with_value(world, 0, "old");
}

static void test_recovery_of_both_groups_repeats_the_migration(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    assign(world, 2, true);
    recover(world, 0, kept[0]);
    recover(world, 1, kept[1]);
    close_with_value(world, 1, "old");
}

static void test_recovery_after_chain_of_moves_keeps_the_last_copy(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    assign(world, 2, true);
    assign(world, 3, true);
    assert_int_equal(put(world, 2, 0, "new"), 0);
    recover(world, 0, 0); /* it creates the shard again, empty */
    recover(world, 1, kept[1]);
    close_with_value(world, 2, "new");
}

static void test_recovery_of_first_and_last_owner_passes_the_only_copy_on(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    assign(world, 2, false);
    assign(world, 3, false);
    recover(world, 0, kept[0]);
    recover(world, 2, kept[2]);
    close_with_value(world, 2, "old");
}

static void test_recovery_with_outdated_controllers_waits_for_their_repair(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    assign(world, 2, true);
    assert_int_equal(put(world, 1, 0, "new"), 0);
    uint32_t config_count = world->config_count;
    world->config_count = 1;
    for (uint32_t i = 0; i < config_count; i++) {
        world->configs[i]->foundation = 7;
    }
    recover(world, 0, kept[0]);
    run_for(world, 30000);
    expect_attention(world, "lost configs");
    assert_int_equal(put(world, 0, 1, "served"), 0);
    world->config_count = config_count;
    close_with_value(world, 1, "new");
}

/* The controllers are recovered from a disk with only the first config. */
static void revert_controllers(struct world *world)
{
    while (world->config_count > 1) {
        config_free(world->configs[--world->config_count]);
    }
    world->configs[0]->foundation = 7;
}

/* As `config rebuild --force`. False: it is refused. */
static bool rebuild(struct world *world, uint64_t without)
{
    struct msg_shard_status shards[GROUPS][SHARDS] = {0};
    struct plan_group groups[GROUPS];
    struct plan_input input = {.groups = groups,
                               .present = world->configs[world->config_count - 1],
                               .gone = &without,
                               .gone_count = without != 0};
    for (uint32_t g = 0; g < GROUPS; g++) {
        if (!world->groups[g].is_down) {
            const struct msg_status_response status = get_status(&world->groups[g], shards[g]);
            groups[input.group_count] = config_plan_group(&status);
            groups[input.group_count++].group = *config_find_group(input.present, g + 1);
        }
    }
    struct config_plan *plan = test_calloc(1, sizeof(*plan));
    config_plan_make(&input, plan);
    bool is_planned = plan->config_count > 0;
    if (is_planned) {
        restore_configs(world, plan);
    }
    config_plan_deinit(plan);
    test_free(plan);
    return is_planned;
}

static void test_recovery_with_forgotten_move_waits_for_the_silent_owner(void **state)
{
    (void)state;
    for (int has_config = 0; has_config < 2; has_config++) {
        size_t kept[GROUPS];
        struct world *world = open_with_old_value(kept);
        assign(world, 2, true);
        assert_int_equal(put(world, 1, 0, "new"), 0);
        world->groups[1].is_down = true;
        revert_controllers(world);
        recover(world, 0, has_config ? kept[0] : 0);
        run_for(world, 30000);
        crash(world, 0);
        run_for(world, 30000);
        assert_int_equal(put(world, 0, 0, "lost"), ERR_SHARD_MOVING);
        expect_attention(world, "--without=2");
        world->groups[1].is_down = false;
        assert_true(rebuild(world, 0));
        close_with_value(world, 1, "new");
    }
}

/* From every point of the migration at which the source still has its copy. */
static void check_abandoned_owner(bool loses_controllers)
{
    bool has_copy = true;
    for (size_t extra = 0; has_copy; extra++) {
        size_t kept[GROUPS];
        struct world *world = open_with_old_value(kept);
        assign(world, 2, true);
        world->groups[1].is_down = true;
        if (loses_controllers) {
            revert_controllers(world);
        }
        recover(world, 0, kept[0] + extra);
        has_copy = kv_single_state(&world->groups[0].single, 0) != SHARD_DROPPING;
        if (has_copy) {
            run_for(world, 30000);
            assert_int_not_equal(put(world, 0, 0, "lost"), 0);
            assert_false(rebuild(world, 0));
            assert_true(rebuild(world, 2));
            kv_single_close(&world->groups[1].single);
            world->groups[1].single = (struct kv_single){0};
            kv_single_open(&world->groups[1].single, 2);
            run_for(world, 60000);
            assert_int_equal(put(world, 0, 0, "served"), 0);
        }
        test_free(world->seen);
        world_close(world);
    }
}

static void test_recovery_with_abandoned_owner_serves_the_old_copy(void **state)
{
    (void)state;
    check_abandoned_owner(false);
    check_abandoned_owner(true);
}

static void test_recovery_expires_no_row_of_a_suspect_copy(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    struct kv_single *single = &world->groups[0].single;
    const struct op op = {.kind = OP_PUT_TTL, .key = KEY("lease"), .ttl_ms = 1000};
    assert_int_equal(kv_single_op(single, 0, &op).error, 0);
    recover(world, 0, single->log.count);
    single->log.time_ms += 2000;
    uint64_t version = kv_machine_shard_version(single->replica.machine, 0);
    const struct kv_command expire = {.kind = KV_COMMAND_REMOVE_ENDED};
    assert_int_equal(kv_single_run(single, &expire), 0);
    assert_int_equal(kv_machine_shard_version(single->replica.machine, 0), version);
    run_for(world, 5000);
    assert_int_equal(kv_single_run(single, &expire), 0);
    assert_int_equal(kv_machine_shard_version(single->replica.machine, 0), version + 1);
    close_with_value(world, 0, "old");
}

static void test_recovery_waits_for_an_owner_that_the_controllers_do_not_list(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    assign(world, 2, false);
    assert_int_equal(put(world, 1, 0, "new"), 0);
    world->groups[1].is_down = true;
    revert_controllers(world);
    const uint64_t owners[SHARDS] = {1, 1, 3, 3, 1, 3};
    for (uint64_t number = 2; number <= 3; number++) { /* membership updates */
        struct config *config = test_config(number, SHARDS, owners, owners);
        config->foundation = 7;
        config->groups[0].members_index = number;
        world->configs[world->config_count++] = config;
    }
    recover(world, 0, kept[0] + 1); /* it has applied the lost config 2 */
    run_for(world, 30000);
    assert_int_equal(put(world, 0, 0, "lost"), ERR_SHARD_MOVING);
    test_free(world->seen);
    world_close(world);
}

static void test_recovery_keeps_no_watch_history_of_a_suspect_copy(void **state)
{
    (void)state;
    size_t kept[GROUPS];
    struct world *world = open_with_old_value(kept);
    struct kv_single *single = &world->groups[0].single;
    const struct kv_command keep = {.kind = KV_COMMAND_KEEP, .number = 1};
    assert_int_equal(kv_single_run(single, &keep), 0);
    assert_int_equal(put(world, 0, 0, "uncommitted"), 0);
    assert_int_not_equal(change_log_newest(kv_machine_changes(single->replica.machine), 0), 0);
    recover(world, 0, single->log.count);
    assert_int_equal(change_log_newest(kv_machine_changes(single->replica.machine), 0), 0);
    close_with_value(world, 0, "uncommitted");
}

static void run_with_writes(struct world *world, uint64_t span_ms)
{
    for (uint64_t end_ns = world->now_ns + ms(span_ms); world->now_ns < end_ns;) {
        pass_by(world, (uint32_t)rng_below(&world->rng, GROUPS));
        run_until(world, world->now_ns + ms(20));
    }
}

/* Shards that an intact group serves lose nothing, and every recovery ends. */
static void run_recovery_seed(uint64_t seed)
{
    struct seen seen = {0};
    struct world *world = open_without_clients(seed, &seen);
    uint32_t recovered_count = 1 + (uint32_t)(seed % 2);
    bool is_safe[SHARDS] = {0};
    post(world, ms(500), EVENT_LEADER, 0);
    for (int i = 0; i < 5; i++) {
        make_config(world);
        run_with_writes(world, rng_between(&world->rng, 100, 20000));
    }
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_single *single = &world->groups[g].single;
        for (uint32_t s = 0; s < SHARDS && g >= recovered_count; s++) {
            is_safe[s] |= kv_single_state(single, s) == SHARD_SERVING;
        }
        if (g < recovered_count) {
            recover(world, g, rng_below(&world->rng, single->log.count + 1));
        }
    }
    run_with_writes(world, 20000);
    world->quiet = true;
    make_last_config(world);
    run_for(world, 120000);
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_table *table = kv_machine_table(world->groups[g].single.replica.machine);
        assert_false(table->is_recovering);
        kv_table_unref(table);
    }
    for (uint32_t s = 0; s < SHARDS; s++) {
        if (is_safe[s]) {
            check_passing(world, s);
        }
    }
    world_close(world);
}

static void test_recovery_at_random_points_loses_no_write_of_other_groups(void **state)
{
    (void)state;
    const char *only = getenv("KV_MOVES_SEED");
    uint64_t first = only != NULL ? strtoull(only, NULL, 10) : 1;
    for (uint64_t seed = first; seed <= (only != NULL ? first : 20); seed++) {
        print_message("seed %u\n", (unsigned)seed);
        run_recovery_seed(seed);
    }
    if (only == NULL) {
        /* Two recovered groups each have a pending hop that waits for the other. */
        run_recovery_seed(733);
        run_recovery_seed(1857);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_recovery_with_silent_owner_withholds_only_its_shard),
        cmocka_unit_test(test_recovery_with_pending_return_fetches_the_newer_copy),
        cmocka_unit_test(test_recovery_after_completed_return_serves_the_only_copy),
        cmocka_unit_test(test_recovery_of_both_groups_repeats_the_migration),
        cmocka_unit_test(test_recovery_after_chain_of_moves_keeps_the_last_copy),
        cmocka_unit_test(test_recovery_of_first_and_last_owner_passes_the_only_copy_on),
        cmocka_unit_test(test_recovery_with_outdated_controllers_waits_for_their_repair),
        cmocka_unit_test(test_recovery_with_forgotten_move_waits_for_the_silent_owner),
        cmocka_unit_test(test_recovery_with_abandoned_owner_serves_the_old_copy),
        cmocka_unit_test(test_recovery_expires_no_row_of_a_suspect_copy),
        cmocka_unit_test(test_recovery_waits_for_an_owner_that_the_controllers_do_not_list),
        cmocka_unit_test(test_recovery_keeps_no_watch_history_of_a_suspect_copy),
        cmocka_unit_test(test_recovery_at_random_points_loses_no_write_of_other_groups),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
