/* What a client receives after one split in the largest maps. */
#include "config_test.h"

#include "proto/ranges/map_change.h"
#include "proto/ranges/route_update.h"
#include "shardctrler/history.h"
#include "shardctrler/transition.h"

enum { GROUPS = 1000, BOUND_BYTES = 16 };

/* gives a map with one hash shard. */
static const struct shard_map *make_map(uint32_t range_count)
{
    char(*bounds)[BOUND_BYTES + 1] = mem_calloc(range_count, sizeof(*bounds));
    struct shard_range *ranges = mem_calloc(range_count, sizeof(*ranges));
    const struct shard_range prefix = {.keys = {bytes_of_string("o"), bytes_of_string("p")},
                                       .version = 2};
    ranges[0] = prefix;
    for (uint32_t i = 1; i < range_count; i++) {
        (void)snprintf(bounds[i], sizeof(*bounds), "o%015u", i);
        ranges[i] = (struct shard_range){.keys = {bytes_of_string(bounds[i]), prefix.keys.end},
                                         .version = i + 2};
        ranges[i - 1].keys.end = ranges[i].keys.start;
    }
    const struct shard_map draft = {.version = range_count + 1,
                                    .hash_count = 1,
                                    .shard_count = range_count + 1,
                                    .prefix_count = 1,
                                    .prefixes = &prefix,
                                    .fence = KEY_INTERVAL_NONE,
                                    .ranges = ranges};
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_build(&draft, &map), 0);
    free(ranges);
    free(bounds);
    return map;
}

#define SPLIT_KEY bytes_of_string("o000000000009000m")

static const struct shard_map *split(const struct shard_map *map)
{
    uint32_t from = shard_map_find(map, SPLIT_KEY);
    const struct key_transfer transfer = {
        from, map->shard_count, {SPLIT_KEY, shard_map_keys(map, from).end}};
    const struct shard_map *next = NULL;
    assert_int_equal(shard_map_transfer(map, &transfer, &next), 0);
    return next;
}

static void test_map_update_is_small_with_100000_ranges(void **state)
{
    (void)state;
    const struct shard_map *before = make_map(100000);
    const struct shard_map *after = split(before);
    const struct shard_map *received = NULL;
    struct buf whole = {0};
    struct buf update = {0};
    shard_map_encode(after, 0, &whole);
    shard_map_encode(after, before->version, &update);
    print_message("map: %zu bytes; update: %zu bytes\n", whole.size, update.size);
    assert_in_range(update.size, 1, 128);
    assert_int_equal(shard_map_decode(before, buf_view(&update), &received), 0);
    assert_int_equal(shard_map_find(received, SPLIT_KEY), before->shard_count);
    buf_deinit(&whole);
    buf_deinit(&update);
    shard_map_unref(received);
    shard_map_unref(after);
    shard_map_unref(before);
}

/* gives. takes `map` */
static struct config *make_config(const struct shard_map *map)
{
    struct config_group *groups = mem_calloc(GROUPS, sizeof(*groups));
    for (uint32_t i = 0; i < GROUPS; i++) {
        groups[i] = test_group(i + 1);
    }
    struct history *history = history_create(1);
    struct config *config =
        transition_make(history_latest(history), (const uint64_t[]){1}, groups, GROUPS);
    config_set_map(config, map);
    config->number = map->version;
    config->foundation = UINT64_MAX;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        config->owners[i] = config->sources[i] = i % GROUPS + 1;
    }
    shard_map_unref(map);
    history_destroy(history);
    free(groups);
    return config;
}

static void test_route_update_is_small_in_a_full_config(void **state)
{
    (void)state;
    struct config *before = make_config(make_map(SHARD_COUNT_MAX - 2));
    struct config *after = make_config(split(before->map));
    struct config *received = NULL;
    struct route_update decoded;
    struct buf whole = {0};
    struct buf update = {0};
    config_encode(after, &whole);
    route_update_encode(before, after, &update);
    print_message("config: %zu bytes; update: %zu bytes\n", whole.size, update.size);
    assert_in_range(update.size, 1, 192);
    assert_int_equal(route_update_decode(buf_view(&update), &decoded), 0);
    assert_int_equal(route_update_apply(&decoded, before, &received), 0);
    assert_int_equal(shard_map_find(received->map, SPLIT_KEY), SHARD_COUNT_MAX - 1);
    assert_memory_equal(received->owners, after->owners, SHARD_COUNT_MAX * sizeof(uint64_t));
    route_update_deinit(&decoded);
    buf_deinit(&whole);
    buf_deinit(&update);
    config_free(received);
    config_free(after);
    config_free(before);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_map_update_is_small_with_100000_ranges),
        cmocka_unit_test(test_route_update_is_small_in_a_full_config),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
