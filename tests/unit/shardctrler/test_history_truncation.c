/* Truncation of the config history, and maps in it. */
#include "config_test.h"

#include "proto/node_level.h"
#include "proto/ranges/map_change.h"
#include "shardctrler/history.h"
#include "shardctrler/transition.h"
#include <stdio.h>
#include <stdlib.h>

enum {
    SHARDS = 4,
    GROUPS = 3,
    INSTANCE = 100,
    LONG = HISTORY_RECENT_CONFIGS + 4 * HISTORY_FULL_INTERVAL
};

static struct history *open_history(uint32_t level)
{
    struct config_group groups[GROUPS] = {0};
    for (uint32_t i = 0; i < GROUPS; i++) {
        groups[i] = (struct config_group){
            .id = i + 1, .foundation = INSTANCE + i + 1, .level = level, .replica_count = 1};
        groups[i].replicas[0].id = 1;
        (void)snprintf(groups[i].replicas[0].address, ADDRESS_BYTES_MAX, "host:%u", i + 1);
    }
    struct history *history = history_create(SHARDS);
    struct config *first = transition_make(history_latest(history),
                                           (const uint64_t[SHARDS]){1, 1, 2, 3}, groups, GROUPS);
    assert_int_equal(history_append(history, first), 0);
    return history;
}

static uint64_t move(struct history *history, uint32_t shard, uint64_t group)
{
    struct config *next = NULL;
    char why[TEXT_BYTES_MAX];
    assert_int_equal(
        transition_move(history_latest(history), shard, group, &next, why, sizeof(why)), 0);
    assert_int_equal(history_append(history, next), 0);
    return history_latest(history)->number;
}

/* Shard 0 alternates between the groups 1 and 2. */
static void churn(struct history *history, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        (void)move(history, 0, 3 - history_latest(history)->owners[0]);
    }
}

static void report(struct history *history, struct history_report one)
{
    struct buf bytes = {0};
    history_report_encode(&one, &bytes);
    if (history_wants_truncation(history, buf_view(&bytes))) {
        history_truncate(history, buf_view(&bytes));
    }
    assert_false(history_wants_truncation(history, buf_view(&bytes)));
    buf_deinit(&bytes);
}

static void catch_up(struct history *history, uint64_t last_group)
{
    for (uint64_t id = 1; id <= last_group; id++) {
        report(history,
               (struct history_report){id, INSTANCE + id, history_latest(history)->number});
    }
}

static bool has(const struct history *history, uint64_t number)
{
    struct config *config = NULL;
    int error = history_get(history, number, &config);
    assert_true(error == 0 ? config->number == number : error == ERR_NOT_FOUND);
    config_free(config);
    return error == 0;
}

/* Returns the size of the encoding. */
static size_t restart(struct history **history)
{
    struct buf bytes = {0};
    struct buf again = {0};
    history_encode(*history, &bytes);
    history_destroy(*history);
    struct reader reader = reader_of(buf_view(&bytes));
    assert_int_equal(history_decode(&reader, history), 0);
    assert_true(reader_done(&reader));
    history_encode(*history, &again);
    assert_true(bytes_equal(buf_view(&bytes), buf_view(&again)));
    size_t size = bytes.size;
    buf_deinit(&bytes);
    buf_deinit(&again);
    return size;
}

static void test_million_configs_with_a_dead_group_stay_bounded(void **state)
{
    (void)state;
    struct history *history = open_history(NODE_LEVEL_V0_4);
    churn(history, 10 * HISTORY_FULL_INTERVAL - 2);
    catch_up(history, GROUPS);
    uint64_t needed = move(history, 1, 3);
    assert_int_equal(needed % HISTORY_FULL_INTERVAL, 0);
    size_t heap_bytes = test_heap_bytes();
    for (int i = 0; i < 100; i++) {
        churn(history, 10000);
        catch_up(history, 2);
        assert_in_range(test_heap_bytes(), 0, heap_bytes + 256 * 1024);
        assert_true(history_has_room_for_jobs(history));
    }
    assert_in_range(restart(&history), 1, 48 * 1024);
    assert_true(has(history, needed - 1) && has(history, needed));
    assert_false(has(history, 1) || has(history, 500000));
    assert_true(has(history, history_latest(history)->number - HISTORY_RECENT_CONFIGS));
    assert_in_range(history_skip(history, 2, 3), 2, needed - 1);
    assert_int_equal(history_skip(history, 5000, 3), history_complete_from(history));
    assert_int_equal(history_skip(history, 1, 9), history_latest(history)->number);
    report(history, (struct history_report){3, INSTANCE + 3, needed}); /* it is still fetching */
    report(history, (struct history_report){3, INSTANCE + 9, needed + 1}); /* another instance */
    assert_true(has(history, needed));
    catch_up(history, GROUPS);
    assert_false(has(history, needed));
    history_destroy(history);
}

static void test_departed_group_pins_its_configs_until_its_data_has_moved(void **state)
{
    (void)state;
    struct history *history = open_history(NODE_LEVEL_V0_4);
    churn(history, 300);
    uint64_t left = move(history, 3, 2);
    struct config *next = NULL;
    char why[TEXT_BYTES_MAX];
    assert_int_equal(transition_leave(history_latest(history), (const uint64_t[]){3}, 1, false,
                                      &next, why, sizeof(why)),
                     0);
    assert_int_equal(history_append(history, next), 0);
    churn(history, LONG);
    (void)restart(&history); /* the limited encoding has no pins */
    catch_up(history, 1);
    report(history, (struct history_report){2, INSTANCE + 2, left});
    assert_true(has(history, 1) && has(history, left));
    assert_false(has(history, 100));
    catch_up(history, 2);
    assert_false(has(history, 1) || has(history, left));
    history_destroy(history);
}

static void test_full_history_with_old_groups_grows_and_loses_nothing(void **state)
{
    (void)state;
    struct history *history = open_history(NODE_LEVEL_V0_3);
    churn(history, HISTORY_CONFIGS_MAX - 2);
    assert_true(history_is_full(history));
    catch_up(history, GROUPS);
    churn(history, 10);
    (void)restart(&history);
    assert_int_equal(history_complete_from(history), 0);
    history_destroy(history);
}

static void test_restore_of_a_high_number_stores_no_gap(void **state)
{
    (void)state;
    struct history *history = open_history(NODE_LEVEL_V0_4);
    struct config *config = config_clone(history_latest(history));
    struct buf bytes = {0};
    char why[TEXT_BYTES_MAX];
    history_destroy(history);
    config->number = UINT64_C(1) << 40;
    config_encode(config, &bytes);
    const struct bytes view = buf_view(&bytes);
    assert_int_equal(history_restore(&view, 1, false, &history, why, sizeof(why)), ERR_TABLE_FULL);
    assert_int_equal(history_restore(&view, 1, true, &history, why, sizeof(why)), 0);
    assert_in_range(restart(&history), 1, 1024);
    assert_int_equal(history_skip(history, 2, 3), config->number);
    buf_clear(&bytes);
    history_encode(history, &bytes);
    history_destroy(history);
    for (size_t size = 0; size < bytes.size; size++) {
        struct reader reader = reader_of(bytes_of(bytes.data, size));
        assert_int_equal(history_decode(&reader, &history), ERR_CORRUPT);
    }
    buf_deinit(&bytes);
    config_free(config);
}

/* takes `map`. Group 3 owns the last shard. */
static void append_map(struct history *history, const struct shard_map *map)
{
    struct config *next = transition_repeat(history_latest(history));
    config_set_map(next, map);
    shard_map_unref(map);
    next->owners[next->shard_count - 1] = 3;
    assert_int_equal(history_append(history, next), 0);
}

static void test_splits_are_stored_as_differences_and_pinned(void **state)
{
    (void)state;
    enum { SPLITS = 200 };
    struct history *history = open_history(NODE_LEVEL_V0_4);
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_fence(history_latest(history)->map, bytes_of_string("p"), &map), 0);
    append_map(history, map);
    assert_int_equal(shard_map_add_prefix(history_latest(history)->map, 1, &map), 0);
    append_map(history, map);
    for (uint32_t i = 0; i < SPLITS; i++) {
        const uint8_t key[] = {'p', (uint8_t)(i + 1)};
        const struct key_transfer split = {
            .from = SHARDS + i,
            .to = SHARDS + i + 1,
            .keys = {bytes_of(key, sizeof(key)), bytes_of_string("q")}};
        assert_int_equal(shard_map_transfer(history_latest(history)->map, &split, &map), 0);
        append_map(history, map);
    }
    assert_in_range(restart(&history), 1, SPLITS * 100);
    churn(history, LONG);
    catch_up(history, 2);
    (void)restart(&history);
    for (uint32_t i = 0; i < SPLITS; i++) {
        struct config *config = NULL;
        assert_int_equal(history_get(history, 4 + i, &config), 0);
        assert_int_equal(shard_map_find(config->map, bytes_of_string("p\xff")), SHARDS + i + 1);
        config_free(config);
    }
    assert_false(has(history, 300));
    history_destroy(history);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_million_configs_with_a_dead_group_stay_bounded),
        cmocka_unit_test(test_departed_group_pins_its_configs_until_its_data_has_moved),
        cmocka_unit_test(test_full_history_with_old_groups_grows_and_loses_nothing),
        cmocka_unit_test(test_restore_of_a_high_number_stores_no_gap),
        cmocka_unit_test(test_splits_are_stored_as_differences_and_pinned),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
