/* Random splits, merges and migrations, after which each group's log is cut off anywhere. A rebuild must
 * serve the newest surviving value of each key, and report exactly the keys of which none survives. */
#include "unit/shardkv/move/recovery_world.h"

#include "shardctrler/transition.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/ranges/range_config.h"

#include <stdio.h>
#include <string.h>

enum { KEYS = 10, CHANGES = 20, SEEDS = 24, TTL_MS = 100000000 };

static const char *const keys[KEYS] = {"k0", "k1", "k2", "k3", "k4", "k5", "k6", "k7", "k8", "k9"};

static struct config *newest(const struct world *world)
{
    return world->configs[world->config_count - 1];
}

/* takes `map`, which may be NULL */
static struct config *next_config(struct world *world, const struct shard_map *map)
{
    struct config *config = transition_repeat(newest(world));
    config->foundation = newest(world)->foundation;
    if (map != NULL) {
        config_set_map(config, map);
    }
    shard_map_unref(map);
    world->configs[world->config_count++] = config;
    return config;
}

static void settle(struct world *world)
{
    run_for(world, 120000);
    for (uint32_t g = 0; g < GROUPS && !is_at_rest(world); g++) {
        struct kv_table *table = kv_machine_table(world->groups[g].single.replica.machine);
        char text[TEXT_BYTES_MAX];
        mover_attention(world->groups[g].mover, text, sizeof(text));
        print_message("group %u at config %u of %u: %s\n", g + 1, (unsigned)table->config_number,
                      world->config_count, text);
        for (uint32_t s = 0; s < table->shard_count; s++) {
            const struct shard_record *record = &table->shards[s];
            if (record->is_suspect || !shard_record_is_settled(record)) {
                print_message("  shard %u: %s since %u, peer %u\n", s,
                              shard_state_name(record->state), (unsigned)record->number,
                              (unsigned)record->peer_group);
            }
        }
        kv_table_unref(table);
    }
    assert_true(is_at_rest(world));
}

static struct kv_single *owner_of(struct world *world, const char *key)
{
    uint64_t owner = newest(world)->owners[shard_map_find(newest(world)->map, KEY(key))];
    return owner != 0 ? &world->groups[owner - 1].single : NULL;
}

/* Each value is one byte: the config number. */
static void write_keys(struct world *world)
{
    settle(world);
    const uint8_t value = (uint8_t)world->config_count;
    for (uint32_t k = 0; k < KEYS; k++) {
        const struct op op = {.kind = OP_PUT_TTL,
                              .shard = OP_SHARD_ORDERED,
                              .key = KEY(keys[k]),
                              .value = bytes_of(&value, 1),
                              .ttl_ms = TTL_MS};
        assert_int_equal(kv_single_op(owner_of(world, keys[k]), 0, &op).error, 0);
    }
}

static void move(struct world *world, uint32_t shard, uint64_t group)
{
    next_config(world, NULL)->owners[shard] = group;
    write_keys(world);
}

static void change_ranges(struct world *world)
{
    const struct config *config = newest(world);
    uint32_t k = (uint32_t)rng_between(&world->rng, 1, KEYS - 1);
    uint32_t shard = shard_map_find(config->map, KEY(keys[k]));
    uint64_t owner = config->owners[shard];
    struct key_transfer transfer = {shard, shard_map_find(config->map, KEY(keys[k - 1])),
                                    shard_map_keys(config->map, shard)};
    if (rng_chance(&world->rng, 1, 3)) {
        move(world, shard, (owner + rng_below(&world->rng, GROUPS - 1)) % GROUPS + 1);
        return;
    }
    if (transfer.to == shard) {
        transfer.keys.start = KEY(keys[k]);
        for (transfer.to = SHARDS; transfer.to < config->shard_count; transfer.to++) {
            if (config->owners[transfer.to] == owner &&
                key_interval_is_empty(shard_map_keys(config->map, transfer.to))) {
                break;
            }
        }
    } else if (config->owners[transfer.to] != owner) {
        move(world, transfer.to, owner);
    }
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_transfer(config->map, &transfer, &map), 0);
    next_config(world, map)->owners[transfer.to] = owner;
    write_keys(world);
}

/* No group has applied the last config, which adds the prefix. */
static struct world *open_with_prefix(uint64_t seed, struct seen *seen)
{
    struct world *world = open_without_clients(seed, seen);
    const struct shard_map *map = NULL;
    world->quiet = true;
    make_jobs(world, (const uint64_t[SHARDS]){1, 2, 3, 1, 2, 3}, false);
    assert_int_equal(shard_map_fence(newest(world)->map, KEY("k"), &map), 0);
    (void)next_config(world, map);
    settle(world);
    assert_int_equal(shard_map_add_prefix(newest(world)->map, 1, &map), 0);
    next_config(world, map)->owners[SHARDS] = 1;
    return world;
}

/* Returns the number of missing shards. */
static uint32_t rebuild(struct world *world, const struct config *present)
{
    struct msg_shard_status shards[GROUPS][SHARDS_MAX] = {0};
    struct msg_status_response statuses[GROUPS];
    struct plan_group groups[GROUPS];
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_table *table = kv_machine_table(world->groups[g].single.replica.machine);
        statuses[g] = get_status(&world->groups[g], shards[g]);
        statuses[g].map = table->map;
        kv_table_put_other_bounds(table, &statuses[g].other_bounds);
        kv_table_unref(table);
        groups[g] = config_plan_group(&statuses[g]);
        groups[g].group = *config_find_group(newest(world), g + 1);
    }
    struct config_plan *plan = test_calloc(1, sizeof(*plan));
    config_plan_make(
        &(struct plan_input){.groups = groups, .group_count = GROUPS, .present = present}, plan);
    assert_string_equal(plan->config_count == 0 ? plan->problems[0].text : "", "");
    restore_configs(world, plan);
    uint32_t missing = plan->shards_missing;
    config_plan_deinit(plan);
    test_free(plan);
    for (uint32_t g = 0; g < GROUPS; g++) {
        buf_deinit(&statuses[g].other_bounds);
        new_leader(world, g);
    }
    return missing;
}

/* Reads the store, whatever the shard's state. 0: there is no row. */
static uint8_t stored_value(const struct kv_single *single, const char *key)
{
    const struct store *store = &single->replica.store;
    struct store_key row;
    struct store_value value;
    key_of_data(KEY_SHARD_RANGES, KEY(key), &row);
    if (store->ops->get(store->store, NULL, store_key_view(&row), &value) != 0) {
        return 0;
    }
    uint8_t last = value.bytes.data[value.bytes.size - 1];
    store->ops->value_release(store->store, &value);
    return last;
}

/* The newest value in a complete copy; 0: none. */
static uint8_t surviving_value(const struct world *world, const char *key)
{
    uint8_t best = 0;
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_table *table = kv_machine_table(world->groups[g].single.replica.machine);
        uint8_t value = stored_value(&world->groups[g].single, key);
        for (uint32_t s = SHARDS; s < table->shard_count; s++) {
            const struct shard_record *record = &table->shards[s];
            if ((record->state == SHARD_SERVING || record->state == SHARD_FROZEN) && value > best &&
                key_interval_has(shard_bounds_keys(record->bounds), KEY(key))) {
                best = value;
            }
        }
        kv_table_unref(table);
    }
    return best;
}

static void check_key(struct world *world, const char *key, uint8_t wanted)
{
    struct kv_single *owner = owner_of(world, key);
    assert_int_equal(owner != NULL, wanted != 0);
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_single *single = &world->groups[g].single;
        assert_int_equal(stored_value(single, key), single == owner ? wanted : 0);
        assert_int_equal(kv_single_get(single, OP_SHARD_ORDERED, key, NULL).error == 0,
                         single == owner);
    }
}

static void check_expiry(struct world *world)
{
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_single *single = &world->groups[g].single;
        single->log.time_ms += 2 * (uint64_t)TTL_MS;
        for (uint32_t s = SHARDS; s < newest(world)->shard_count; s++) {
            (void)kv_single_run(single,
                                &(struct kv_command){.kind = KV_COMMAND_REMOVE_ENDED, .shard = s});
        }
        for (uint32_t k = 0; k < KEYS; k++) {
            assert_int_equal(stored_value(single, keys[k]), 0);
        }
    }
}

/* A config that is in flight during a rebuild could make the plan outdated. */
static void discard_commands(struct world *world)
{
    for (uint32_t g = 0; g < GROUPS; g++) {
        world->groups[g].recovered_epoch = world->groups[g].epoch + 1;
    }
}

/* With `replays`, the controllers survive, and the groups first follow their history. */
static void run_seed(uint64_t seed, bool replays)
{
    struct seen seen = {0};
    struct world *world = open_with_prefix(seed, &seen);
    size_t first[GROUPS];
    write_keys(world);
    for (uint32_t g = 0; g < GROUPS; g++) {
        first[g] = world->groups[g].single.log.count;
    }
    for (uint32_t i = 0; i < 2 + seed % CHANGES; i++) {
        change_ranges(world);
    }
    for (uint32_t g = 0; g < GROUPS; g++) {
        if (rng_chance(&world->rng, 4, 5)) {
            recover(world, g,
                    rng_between(&world->rng, first[g], world->groups[g].single.log.count));
        }
    }
    if (replays) {
        run_for(world, 120000);
    } else {
        world->configs[0]->foundation = 7;
    }
    uint8_t wanted[KEYS];
    for (uint32_t k = 0; k < KEYS; k++) {
        wanted[k] = surviving_value(world, keys[k]);
    }
    uint32_t missing =
        rebuild(world, replays ? newest(world)
                               : world->configs[rng_below(&world->rng, world->config_count)]);
    run_for(world, rng_below(&world->rng, 500));
    crash(world, (uint32_t)rng_below(&world->rng, GROUPS));
    if (seed % 3 == 0) { /* while repairs are in progress */
        discard_commands(world);
        missing = rebuild(world, newest(world));
    }
    settle(world);
    for (uint32_t k = 0; k < KEYS; k++) {
        check_key(world, keys[k], wanted[k]);
    }
    struct config *config = next_config(world, NULL);
    for (uint32_t s = 0; s < config->shard_count; s++) {
        if (config->owners[s] == 0) {
            assert_false(key_interval_is_empty(shard_map_keys(config->map, s)));
            config->owners[s] = 1 + s % GROUPS;
            missing--;
        }
    }
    assert_int_equal(missing, 0);
    settle(world);
    check_expiry(world);
    for (uint32_t i = 0; i < 4; i++) {
        change_ranges(world);
    }
    world_close(world);
}

static void run_seeds(bool replays)
{
    const char *only = getenv("KV_MOVES_SEED");
    uint64_t first = only != NULL ? strtoull(only, NULL, 10) : 1;
    for (uint64_t seed = first; seed <= (only != NULL ? first : SEEDS); seed++) {
        print_message("seed %u\n", (unsigned)seed);
        run_seed(seed, replays);
    }
}

static void test_rebuild_serves_all_surviving_keys(void **state)
{
    (void)state;
    run_seeds(false);
}

static void test_rebuild_after_a_replay_serves_all_surviving_keys(void **state)
{
    (void)state;
    run_seeds(true);
}

static void test_prefix_that_no_group_has_applied_starts_empty(void **state)
{
    (void)state;
    struct seen seen = {0};
    struct world *world = open_with_prefix(1, &seen);
    assert_int_equal(rebuild(world, newest(world)), 0);
    write_keys(world);
    world_close(world);
}

/* The range migrates from group 1 to 2, and its upper half on to 3. Group 1 then loses these changes. */
static struct world *open_with_old_copy(struct seen *seen, bool loses_upper_half)
{
    struct world *world = open_with_prefix(1, seen);
    write_keys(world);
    size_t kept_by_first = world->groups[0].single.log.count;
    size_t kept_by_third = world->groups[2].single.log.count;
    move(world, SHARDS, 2);
    struct key_transfer split = {SHARDS, SHARDS + 1, shard_map_keys(newest(world)->map, SHARDS)};
    const struct shard_map *map = NULL;
    split.keys.start = KEY("k5");
    assert_int_equal(shard_map_transfer(newest(world)->map, &split, &map), 0);
    next_config(world, map)->owners[split.to] = 2;
    write_keys(world);
    move(world, split.to, 3);
    recover(world, 0, kept_by_first);
    if (loses_upper_half) {
        recover(world, 2, kept_by_third);
    }
    return world;
}

static void test_replay_keeps_the_last_copy_of_split_off_keys(void **state)
{
    (void)state;
    struct seen seen = {0};
    struct world *world = open_with_old_copy(&seen, true);
    uint8_t lower = surviving_value(world, "k0");
    uint8_t upper = surviving_value(world, "k9");
    char text[TEXT_BYTES_MAX];
    assert_in_range(upper, 1, lower - 1);
    run_for(world, 120000);
    mover_attention(world->groups[0].mover, text, sizeof(text));
    assert_non_null(strstr(text, "config rebuild"));
    assert_int_equal(rebuild(world, newest(world)), 0);
    settle(world);
    check_key(world, "k0", lower);
    check_key(world, "k9", upper);
    world_close(world);
}

static void test_replay_drops_a_copy_whose_parts_all_survive(void **state)
{
    (void)state;
    struct seen seen = {0};
    struct world *world = open_with_old_copy(&seen, false);
    uint8_t wanted = (uint8_t)world->config_count;
    settle(world);
    check_key(world, "k0", wanted);
    check_key(world, "k9", wanted);
    world_close(world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rebuild_serves_all_surviving_keys),
        cmocka_unit_test(test_rebuild_after_a_replay_serves_all_surviving_keys),
        cmocka_unit_test(test_prefix_that_no_group_has_applied_starts_empty),
        cmocka_unit_test(test_replay_keeps_the_last_copy_of_split_off_keys),
        cmocka_unit_test(test_replay_drops_a_copy_whose_parts_all_survive),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
