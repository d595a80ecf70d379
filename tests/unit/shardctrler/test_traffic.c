/* The rates and hot shards of the cluster report. */
#include "support/base_test.h"

#include "base/clock.h"
#include "shardctrler/placement/traffic.h"

enum { SHARDS = 16 };

/* The replica has the shards from `first` on. Shard N has counted N times `count` operations. */
static void feed(struct traffic_meter *meter, uint64_t at_s, uint32_t first, uint64_t count)
{
    struct msg_shard_status shards[SHARDS];
    struct msg_status_response status = {
        .shards = shards, .operations = {.clock_ns = at_s * NS_PER_S, .failed = count}};
    for (uint32_t shard = first; shard < SHARDS; shard++) {
        shards[status.shard_count++] =
            (struct msg_shard_status){.shard = shard, .operations = shard * count};
    }
    traffic_meter_update(meter, &status);
}

/* gives the report of two replicas with the same traffic. */
static json_t *report_of(const struct traffic_meter *meter)
{
    uint64_t owners[SHARDS] = {[15] = 7};
    struct traffic_history history = {0};
    json_t *report = json_object();
    traffic_history_begin(&history, 1000);
    traffic_history_add(&history, meter);
    traffic_history_add(&history, meter);
    traffic_history_report(&history, &(struct config){.shard_count = SHARDS, .owners = owners},
                           report);
    traffic_history_deinit(&history);
    return report;
}

static int number_at(const json_t *report, const char *array, size_t index, const char *field)
{
    const json_t *item = json_array_get(json_object_get(report, array), index);
    return (int)json_number_value(json_object_get(item, field));
}

static void test_traffic_lists_the_ten_hottest_shards(void **state)
{
    (void)state;
    struct traffic_meter meter = {0};
    feed(&meter, 1, 0, 100);
    feed(&meter, 3, 0, 110);
    json_t *report = report_of(&meter);
    assert_int_equal(number_at(report, "samples", 0, "failed_per_s"), 10);
    assert_int_equal(json_array_size(json_object_get(report, "hot_shards")), 10);
    assert_int_equal(number_at(report, "hot_shards", 0, "group"), 7);
    assert_int_equal(number_at(report, "hot_shards", 0, "operations_per_s"), 150);
    assert_int_equal(number_at(report, "hot_shards", 9, "shard"), 6);
    json_decref(report);
    traffic_meter_deinit(&meter);
}

static void test_traffic_has_no_spike_after_a_migration_or_restart(void **state)
{
    (void)state;
    struct traffic_meter meter = {0};
    feed(&meter, 1, 15, 100);
    assert_true(traffic_meter_is_idle(&meter));
    feed(&meter, 3, 0, 110);
    json_t *report = report_of(&meter);
    assert_int_equal(json_array_size(json_object_get(report, "hot_shards")), 1);
    json_decref(report);
    feed(&meter, 5, 0, 1);
    assert_true(traffic_meter_is_idle(&meter));
    traffic_meter_deinit(&meter);
}

static void test_traffic_drops_samples_from_the_future(void **state)
{
    (void)state;
    struct traffic_history history = {0};
    traffic_history_begin(&history, 1000);
    traffic_history_begin(&history, 900000);
    traffic_history_begin(&history, 5000);
    assert_int_equal(history.samples.count, 2);
    assert_int_equal(history.samples.items[1].at_ms, 5000);
    traffic_history_deinit(&history);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_traffic_lists_the_ten_hottest_shards),
        cmocka_unit_test(test_traffic_has_no_spike_after_a_migration_or_restart),
        cmocka_unit_test(test_traffic_drops_samples_from_the_future),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
