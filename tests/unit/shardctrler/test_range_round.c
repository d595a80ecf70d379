/* From a poll to the planner's steps. Each group has one range. */
#include "config_test.h"

#include "proto/ranges/map_change.h"
#include "shardctrler/balance/range_round.h"
#include "shardctrler/history.h"
#include "shardctrler/transition.h"

enum { GROUPS = 4, CONTROLLERS = 77, LARGE = 1 << 30 };

/* The range of group N is shard N. */
static struct world {
    struct config *config;
    struct msg_status_response statuses[GROUPS + 1];
    struct msg_shard_status shards[GROUPS + 1][2];
    uint64_t bytes[GROUPS + 1];
    struct range_plan plan;
    uint64_t now_ms;
} world;

/* takes `map` */
static void set_map(const struct shard_map *map)
{
    config_set_map(world.config, map);
    shard_map_unref(map);
}

static int set_up(void **state)
{
    (void)state;
    struct config_group groups[GROUPS] = {test_group(1), test_group(2), test_group(3),
                                          test_group(4)};
    struct history *history = history_create(1);
    const struct shard_map *map = NULL;
    world = (struct world){
        .config = transition_make(history_latest(history), (const uint64_t[]){1}, groups, GROUPS)};
    history_destroy(history);
    world.config->foundation = CONTROLLERS;
    assert_int_equal(shard_map_fence(world.config->map, bytes_of_string("a"), &map), 0);
    set_map(map);
    for (uint32_t id = 1; id <= GROUPS; id++) {
        const uint8_t key[] = {'a', (uint8_t)id};
        const struct key_transfer split = {id - 1, id, {bytes_of(key, 2), bytes_of_string("b")}};
        assert_int_equal(id == 1 ? shard_map_add_prefix(world.config->map, 1, &map)
                                 : shard_map_transfer(world.config->map, &split, &map),
                         0);
        set_map(map);
        world.config->owners[id] = id;
        world.bytes[id] = LARGE;
        world.shards[id][0] =
            (struct msg_shard_status){.shard = id, .state = SHARD_SERVING, .transferable = true};
        world.statuses[id] = (struct msg_status_response){
            .group_id = id, .config_number = 1, .shard_count = 2, .shards = world.shards[id]};
    }
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    for (uint32_t id = 1; id <= GROUPS; id++) {
        buf_deinit(&world.statuses[id].range_stats);
    }
    range_plan_deinit(&world.plan);
    config_free(world.config);
    return 0;
}

/* Returns a bit for each shard that has a step for this reason. */
static unsigned plan_after(uint64_t ms, enum config_job_why why)
{
    struct polled_group groups[GROUPS];
    for (uint32_t id = 1; id <= GROUPS; id++) {
        struct msg_status_response *status = &world.statuses[id];
        const uint8_t key[] = {'a', (uint8_t)id, 'm'};
        buf_clear(&status->range_stats);
        range_stats_put(&status->range_stats, &(struct range_stats){.has_size = true});
        range_stats_put(&status->range_stats,
                        &(struct range_stats){.shard = id,
                                              .version = world.config->map->ranges[id - 1].version,
                                              .has_size = true,
                                              .bytes = world.bytes[id],
                                              .split_keys = {[SPLIT_BY_SIZE] = bytes_of(key, 3)}});
        groups[id - 1] = (struct polled_group){.group = &world.config->groups[id - 1],
                                               .replicas = {status},
                                               .leader = status,
                                               .is_healthy = true};
    }
    static const struct topology topology;
    const struct group_poll poll = {
        .config = world.config, .groups = groups, .group_count = GROUPS};
    struct range_info info;
    struct range_figures figures;
    range_info_init(&info);
    world.now_ms += ms;
    range_round_run(&(struct range_round_input){&poll, &topology, info.settings, world.now_ms},
                    &world.plan, &figures);
    range_figures_deinit(&figures);
    unsigned shards = 0;
    for (size_t i = 0; i < world.plan.steps.count; i++) {
        const struct range_step *step = &world.plan.steps.items[i];
        shards |= step->why == why ? 1U << step->shard : 0;
    }
    return shards;
}

static void test_suspect_copy_stops_only_the_affected_groups(void **state)
{
    (void)state;
    assert_int_equal(plan_after(2000, CONFIG_JOB_SPLIT_SIZE), 0x1e);
    world.statuses[1].former_controllers = CONTROLLERS;
    world.shards[1][1] =
        (struct msg_shard_status){.shard = 3, .peer_group = 2, .delays = MSG_DELAY_SUSPECT};
    assert_int_equal(plan_after(10000, CONFIG_JOB_SPLIT_SIZE), 1 << 4);
    assert_int_equal(plan_after(2000, CONFIG_JOB_SPLIT_SIZE), 0);
    assert_int_equal(plan_after(8000, CONFIG_JOB_SPLIT_SIZE), 1 << 4);
    world.config->foundation++; /* these controllers may have lost configs */
    assert_int_equal(plan_after(10000, CONFIG_JOB_SPLIT_SIZE), 0);
}

static void test_ranges_with_different_clocks_merge_only_if_one_is_tiny(void **state)
{
    (void)state;
    world.bytes[1] = world.bytes[2] = 1 << 20;
    world.shards[1][0].ttl_clock_ms = 1000;
    world.shards[2][0].ttl_clock_ms = 5000;
    (void)plan_after(0, CONFIG_JOB_MERGE);
    assert_int_equal(plan_after(RANGE_MERGE_AFTER_MS_DEFAULT, CONFIG_JOB_MERGE), 0);
    world.bytes[2] = 1000;
    assert_int_equal(plan_after(2000, CONFIG_JOB_MERGE), 1 << 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_suspect_copy_stops_only_the_affected_groups, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_ranges_with_different_clocks_merge_only_if_one_is_tiny,
                                        set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
