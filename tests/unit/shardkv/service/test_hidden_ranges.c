/* The config number that callers see if their status has no ranges. */
#include "shardkv/service/ranges/hidden_ranges.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "proto/ranges/map_change.h"
#include "shardkv/machine/kv_table.h"

static void test_group_lags_while_a_range_migrates(void **state)
{
    (void)state;
    struct config *config = config_create(9, 1);
    const struct shard_map *fenced = NULL;
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_fence(config->map, bytes_of_string("o/"), &fenced), 0);
    assert_int_equal(shard_map_add_prefix(fenced, 0, &map), 0);
    config_set_map(config, map);
    config_set_jobs(config, &(struct config_job){.shard = 0, .since = 5}, 1);
    struct shard_record shards[] = {{.state = SHARD_PULLING, .number = 9},
                                    {.state = SHARD_SERVING, .number = 9}};
    const struct kv_table table = {.config = config_share_create(config),
                                   .config_number = 9,
                                   .shard_count = 2,
                                   .shards = shards};
    assert_int_equal(hidden_ranges_config_number(&table), 9);
    shards[1].state = SHARD_PULLING;
    assert_int_equal(hidden_ranges_config_number(&table), 7);
    config->jobs[0].shard = 1;
    assert_int_equal(hidden_ranges_config_number(&table), 4);
    assert_int_equal(hidden_ranges_config_number(&(struct kv_table){0}), 0);
    config_share_unref(table.config);
    shard_map_unref(map);
    shard_map_unref(fenced);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_group_lags_while_a_range_migrates)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
