/* Migrations under random faults (move_world.h).
 *
 * Always: at most one group serves a shard, and no copy of one begins anew but for totals that are made up. In the end:
 * every group has the newest config, nothing waits, every client's appends are there once and in order, each other key
 * is as the last command left it that any group did, and each group holds rows of its own shards only. */
#include "unit/shardkv/move/move_world.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void run_seed(uint64_t seed, struct seen *seen)
{
    struct world *world = test_calloc(1, sizeof(*world));
    rng_init(&world->rng, seed);
    static const uint32_t levels[] = {NODE_LEVEL_V0_1, NODE_LEVEL_NEWEST, NODE_LEVEL_NEWEST,
                                      NODE_LEVEL_V0_1};
    world->seen = seen;
    world->upgrades = levels[seed % 4] == NODE_LEVEL_V0_1;
    world->honest = seed % 2 != 0;
    for (uint32_t g = 0; g < GROUPS; g++) {
        world->groups[g].level = levels[seed % 4];
        world->groups[g].single.replica.noted_changes_max = NOTED_MAX;
        kv_single_open(&world->groups[g].single, g + 1);
        new_leader(world, g);
    }
    for (uint32_t c = 0; c < CLIENTS; c++) {
        world->clients[c] = (struct client){.sequence = 1, .shard = c % SHARDS};
        snprintf(world->clients[c].key, sizeof(world->clients[c].key), "client%u", (unsigned)c);
        client_send(world, c, ms(c));
    }
    post(world, ms(1), EVENT_CHANGE, 0);
    post(world, ms(500), EVENT_LEADER, 0);
    run_until(world, ms(30000));
    world->quiet = true;
    for (uint32_t g = 0; g < GROUPS && world->upgrades; g++) {
        upgrade(
            world,
            g); /* a group of the first release does not understand that a shard was taken back */
        new_leader(world, g);
    }
    make_last_config(world);
    for (uint32_t g = 0; g < GROUPS; g++) {
        run_mover(world, g);
    }
    run_until(world, world->now_ns + ms(600000));
    if (!is_at_rest(world)) {
        fail_msg("seed %u does not come to rest", (unsigned)seed);
    }
    assert_true(world->copied_again <= world->lies); /* every copy adds up */
    for (uint32_t c = 0; c < CLIENTS; c++) {
        check_client(world, c);
    }
    for (uint32_t s = 0; s < SHARDS; s++) {
        check_passing(world, s);
    }
    check_nothing_left(world);
    world_close(world);
}

static void test_kv_moves_random_faults_lose_and_double_nothing(void **state)
{
    (void)state;
    const char *only =
        getenv("KV_MOVES_SEED"); /* replays one: KV_MOVES_SEED=17 tests/test_kv_moves */
    uint64_t first = only != NULL ? strtoull(only, NULL, 10) : 1;
    uint64_t last = only != NULL ? first : 40;
    struct seen seen = {0};
    for (uint64_t seed = first; seed <= last; seed++) {
        print_message("seed %u\n", (unsigned)seed);
        run_seed(seed, &seen);
    }
    if (only == NULL) {
        assert_in_range(seen.moved, 10 * last, UINT32_MAX);
        assert_in_range(seen.taken_back, 1, UINT32_MAX);
        assert_in_range(seen.again, 1, UINT32_MAX);
        assert_in_range(seen.in_state[SHARD_PULLING], 1, UINT32_MAX);
        assert_in_range(seen.in_state[SHARD_FROZEN], 1, UINT32_MAX);
        assert_in_range(seen.in_state[SHARD_DROPPING], 1, UINT32_MAX);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kv_moves_random_faults_lose_and_double_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
