/* Group 1 serves shard 0, and group 2 serves shard 1. Times are in seconds. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/restore/ttl_pauses.h"

#include "proto/ranges/map_change.h"
#include "proto/shard_hash.h"

enum { MS = 1000, US = 1000 * 1000 };

static struct watch_place places[2];
static const struct journal_head head = {
    .whole_ms = 100ULL * MS, .shard_count = 2, .places = places};
static struct ttl_pauses pauses;

static struct entry_stamp stamp(uint64_t term, uint64_t log_s)
{
    return (struct entry_stamp){.term = term, .time_us = log_s * US};
}

static void sample(uint64_t time_s, uint64_t group, struct entry_stamp at)
{
    const struct journal_item item = {.kind = JOURNAL_CLOCK,
                                      .clock = {.group = group,
                                                .stamp = at,
                                                .earliest_us = time_s * US,
                                                .latest_us = time_s * US + 200}};
    ttl_pauses_take(&pauses, &head, &item);
}

static void change(uint64_t group, struct entry_stamp at)
{
    ttl_pauses_take(&pauses, &head,
                    &(struct journal_item){.kind = JOURNAL_PUT, .group = group, .stamp = at});
}

static void point(uint64_t time_s)
{
    ttl_pauses_take(
        &pauses, &head,
        &(struct journal_item){.kind = JOURNAL_POINT, .time_ms = time_s * MS, .exact = true});
}

/* Group 2 has run without a pause. */
static void finish_at(uint64_t time_s)
{
    sample(time_s, 2, stamp(1, time_s));
    point(time_s);
    ttl_pauses_finish(&pauses);
}

/* Rounds up, because a pause includes the width of its samples. */
static uint64_t elapsed_s(uint32_t shard, uint64_t from_s, uint64_t to_s)
{
    uint8_t key = 0;
    while (shard_of_key(bytes_of(&key, 1), head.shard_count) != shard) {
        key++;
    }
    return (ttl_pauses_elapsed_ms(&pauses, bytes_of(&key, 1),
                                  (struct ttl_period){from_s * MS, to_s * MS}) +
            2) /
           MS;
}

static uint64_t excess_s(uint64_t from_s, uint64_t to_s)
{
    return (ttl_pauses_excess_ms(&pauses, (struct ttl_period){from_s * MS, to_s * MS}) + 2) / MS;
}

static int set_up(void **state)
{
    (void)state;
    places[0].group = 1;
    places[1].group = 2;
    ttl_pauses_init(&pauses, &head);
    sample(100, 1, stamp(1, 100));
    sample(100, 2, stamp(1, 100));
    point(100);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    ttl_pauses_deinit(&pauses);
    return 0;
}

static void test_failover_and_migration_are_no_pause(void **state)
{
    (void)state;
    sample(200, 1, stamp(2, 200));
    places[0].group = 2;
    finish_at(200);
    assert_int_equal(elapsed_s(0, 90, 200), 110);
    assert_int_equal(elapsed_s(0, 200, 90), 0);
    assert_int_equal(excess_s(90, 200), 0);
}

static void test_outage_pauses_only_the_shards_of_its_group(void **state)
{
    (void)state;
    sample(200, 1, stamp(2, 170));
    finish_at(200);
    assert_int_equal(elapsed_s(0, 90, 200), 80);
    assert_int_equal(elapsed_s(0, 90, 99), 9);
    assert_int_equal(elapsed_s(0, 90, 110), 10);
    assert_int_equal(excess_s(90, 99), 0);
    assert_int_equal(excess_s(90, 110), 10);
    assert_int_equal(excess_s(90, 200), 30);
    assert_int_equal(elapsed_s(1, 90, 200), 110);
}

static void test_replayed_changes_bound_the_outage(void **state)
{
    (void)state;
    sample(200, 1, stamp(2, 170));
    change(1, stamp(1, 110));
    change(1, stamp(1, 140));
    change(1, stamp(2, 141));
    change(1, stamp(2, 160));
    finish_at(200);
    assert_int_equal(elapsed_s(0, 110, 140), 30);
    assert_int_equal(elapsed_s(0, 110, 160), 30);
    assert_int_equal(elapsed_s(0, 110, 180), 40);
    assert_int_equal(elapsed_s(0, 172, 200), 28);
    assert_int_equal(excess_s(90, 200), 1);
}

static void test_log_time_that_a_restart_lost_is_not_counted(void **state)
{
    (void)state;
    sample(130, 1, stamp(2, 99));
    finish_at(130);
    assert_int_equal(elapsed_s(0, 90, 130), 9);
    assert_int_equal(excess_s(90, 102), 3);
}

static void test_forward_step_of_the_followers_clock_is_a_pause(void **state)
{
    (void)state;
    change(1, stamp(1, 50));
    sample(9001, 1, stamp(1, 101));
    change(1, stamp(1, 102));
    finish_at(9001);
    assert_int_equal(elapsed_s(0, 50, 9001), 51);
}

static void test_pause_stays_with_a_shard_that_migrates_later(void **state)
{
    (void)state;
    sample(200, 1, stamp(2, 170));
    sample(200, 2, stamp(1, 200));
    point(200);
    places[0].group = 2;
    places[1].group = 1;
    finish_at(201);
    assert_int_equal(elapsed_s(0, 90, 201), 81);
    assert_int_equal(elapsed_s(1, 90, 201), 111);
}

static void test_migration_around_an_outage_pauses_the_whole_period(void **state)
{
    (void)state;
    sample(200, 1, stamp(2, 170));
    places[0].group = 2;
    finish_at(200);
    assert_int_equal(elapsed_s(0, 90, 200), 10);
    assert_int_equal(elapsed_s(1, 90, 200), 110);
}

static void test_late_point_without_a_sample_pauses_the_whole_period(void **state)
{
    (void)state;
    finish_at(200);
    assert_int_equal(elapsed_s(0, 90, 200), 10);
    assert_int_equal(elapsed_s(1, 90, 200), 110);
    assert_int_equal(excess_s(90, 200), 100);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

/* Group 1 is down for 60 s while it has the prefix. The upper part then splits off to group 2. */
static void test_pause_follows_a_key_to_another_range(void **state)
{
    (void)state;
    const struct shard_map *maps[4] = {shard_map_create(2)};
    const struct key_transfer split = {2, 3, {bytes_of_string("om"), bytes_of_string("p")}};
    assert_int_equal(shard_map_fence(maps[0], bytes_of_string("o"), &maps[1]), 0);
    assert_int_equal(shard_map_add_prefix(maps[1], 0, &maps[2]), 0);
    assert_int_equal(shard_map_transfer(maps[2], &split, &maps[3]), 0);
    struct watch_place owners[] = {{.group = 2}, {.group = 2}, {.group = 1}, {.group = 2}};
    const struct {
        uint64_t time_s, log_s[2];
        uint32_t map;
    } points[] = {
        {101, {101, 101}, 2}, {200, {140, 200}, 2}, {201, {141, 201}, 3}, {300, {240, 290}, 3}};
    for (size_t i = 0; i < 4; i++) {
        const struct shard_map *map = maps[points[i].map];
        sample(points[i].time_s, 1, stamp(1 + i, points[i].log_s[0]));
        sample(points[i].time_s, 2, stamp(1 + i, points[i].log_s[1]));
        ttl_pauses_take(&pauses,
                        &(struct journal_head){.shard_count = map->shard_count, .places = owners},
                        &(struct journal_item){.kind = JOURNAL_POINT,
                                               .time_ms = points[i].time_s * MS,
                                               .exact = true,
                                               .map = map});
    }
    ttl_pauses_finish(&pauses);
    const struct ttl_period period = {101ULL * MS, 300ULL * MS};
    assert_int_equal((ttl_pauses_elapsed_ms(&pauses, bytes_of_string("oa"), period) + 4) / MS, 139);
    assert_int_equal((ttl_pauses_elapsed_ms(&pauses, bytes_of_string("oz"), period) + 4) / MS, 129);
    for (size_t i = 0; i < 4; i++) {
        shard_map_unref(maps[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_pause_follows_a_key_to_another_range, set_up,
                                        tear_down),
        TEST(test_failover_and_migration_are_no_pause),
        TEST(test_outage_pauses_only_the_shards_of_its_group),
        TEST(test_replayed_changes_bound_the_outage),
        TEST(test_log_time_that_a_restart_lost_is_not_counted),
        TEST(test_forward_step_of_the_followers_clock_is_a_pause),
        TEST(test_pause_stays_with_a_shard_that_migrates_later),
        TEST(test_migration_around_an_outage_pauses_the_whole_period),
        TEST(test_late_point_without_a_sample_pauses_the_whole_period),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
