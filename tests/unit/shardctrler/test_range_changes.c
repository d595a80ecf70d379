/* ChangeRanges, through the controllers' state machine. */
#include "config_test.h"

#include "proto/node_level.h"
#include "shardctrler/config_state.h"

enum { HASHED = 4, A = HASHED, B, C, D };

static struct config_state state;

static const struct config *latest(void)
{
    return history_latest(state.history);
}

/* takes `body`. Reloads the state afterwards, so every test also covers its encoding. */
static int apply(enum config_command kind, struct buf *body)
{
    struct buf bytes = {0};
    struct buf result = {0};
    struct msg_change_response response;
    put_u8(&bytes, (uint8_t)kind);
    buf_append_bytes(&bytes, buf_view(body));
    (void)config_state_apply(&state,
                             &(struct sm_command){.payload = buf_view(&bytes), .result = &result});
    assert_int_equal(msg_change_response_decode(buf_view(&result), &response), 0);
    buf_clear(&bytes);
    config_state_encode(&state, &bytes);
    assert_int_equal(config_state_decode(buf_view(&bytes), &state), 0);
    buf_deinit(&bytes);
    buf_deinit(&result);
    buf_deinit(body);
    return response.header.error;
}

static int change(const struct msg_change_ranges_request *request)
{
    struct buf body = {0};
    msg_change_ranges_request_encode(request, &body);
    return apply(CONFIG_COMMAND_CHANGE_RANGES, &body);
}
#define CHANGE(name, ...)                                                                          \
    change(&(struct msg_change_ranges_request){.action = RANGE_ACTION_##name, __VA_ARGS__})

static int join(uint64_t id, uint32_t level)
{
    struct config_group group = test_group(id);
    struct buf body = {0};
    group.level = level;
    msg_join_request_encode(&(struct msg_join_request){.group_count = 1, .groups = &group}, &body);
    return apply(CONFIG_COMMAND_JOIN, &body);
}

static void move(uint32_t shard, uint64_t group, bool ahead)
{
    struct buf body = {0};
    msg_move_request_encode(
        &(struct msg_move_request){.shard = shard, .group_id = group, .ahead = ahead}, &body);
    assert_int_equal(apply(CONFIG_COMMAND_MOVE, &body), 0);
}

static int fence(const char *prefix)
{
    return CHANGE(FENCE, .prefix = bytes_of_string(prefix));
}

static void add(const char *prefix)
{
    assert_int_equal(fence(prefix), 0);
    assert_int_equal(CHANGE(ADD, .fence_version = latest()->map->version), 0);
}

/* A split at `key`, or a merge if it is "". */
static struct range_step transfer(uint32_t shard, uint32_t to, const char *key)
{
    return (struct range_step){.kind = key[0] != '\0' ? RANGE_STEP_SPLIT : RANGE_STEP_MERGE,
                               .shard = shard,
                               .to = to,
                               .key = bytes_of_string(key),
                               .why = CONFIG_JOB_SPLIT_SIZE,
                               .reported_config = latest()->number};
}

static int run(struct range_step step)
{
    return CHANGE(STEPS, .step_count = 1, .steps = {step});
}

static int setup(void **unused)
{
    (void)unused;
    state = (struct config_state){.level = CONFIG_LEVEL, .history = history_create(HASHED)};
    return join(1, NODE_LEVEL_V0_4) | join(2, NODE_LEVEL_V0_4);
}

static int teardown(void **unused)
{
    (void)unused;
    config_state_deinit(&state);
    return 0;
}

static void test_late_result_does_not_end_a_newer_fence(void **unused)
{
    (void)unused;
    assert_int_equal(fence("o/"), 0);
    uint64_t first = latest()->map->version;
    assert_int_equal(fence("o/"), 0);
    assert_int_equal(fence("p/"), ERR_VERSION_MISMATCH);
    assert_int_equal(CHANGE(UNFENCE, .fence_version = first), 0);
    assert_int_equal(CHANGE(ADD, .fence_version = first + 1), ERR_VERSION_MISMATCH);
    assert_int_equal(fence("o/"), 0);
    assert_int_equal(CHANGE(ADD, .fence_version = first), ERR_VERSION_MISMATCH);
    assert_int_equal(CHANGE(ADD, .fence_version = first + 2), 0);
    assert_int_equal(fence("o"), ERR_EXISTS);
    assert_int_equal(fence("o/x"), ERR_EXISTS);
    assert_int_equal(fence(""), ERR_INVALID);
    assert_int_equal(fence("\xf8"), ERR_INVALID);
    assert_int_equal(fence("p/"), 0);
    assert_int_equal(run(transfer(A, 0, "o/m")), ERR_VERSION_MISMATCH);
}

static void test_prefixes_stay_recent_until_the_newest_has_aged(void **unused)
{
    (void)unused;
    assert_int_equal(CHANGE(AGE, .fence_version = 0), ERR_VERSION_MISMATCH);
    add("o/");
    uint64_t first = latest()->map->version;
    assert_int_equal(fence("p/"), 0);
    assert_int_equal(CHANGE(AGE, .fence_version = first), ERR_VERSION_MISMATCH);
    add("p/");
    assert_int_equal(CHANGE(AGE, .fence_version = first), ERR_VERSION_MISMATCH);
    assert_true(shard_map_is_recent(latest()->map, bytes_of_string("o/1")));
    assert_int_equal(CHANGE(AGE, .fence_version = latest()->map->version), 0);
    add("q/");
    assert_false(shard_map_is_recent(latest()->map, bytes_of_string("p/1")));
    assert_true(shard_map_is_recent(latest()->map, bytes_of_string("q/1")));
}

static void test_older_group_and_prefix_exclude_each_other(void **unused)
{
    (void)unused;
    assert_int_equal(fence("o/"), 0);
    assert_int_equal(join(3, NODE_LEVEL_V0_3), ERR_UNSUPPORTED);
    assert_int_equal(CHANGE(UNFENCE, .fence_version = latest()->map->version), 0);
    assert_int_equal(join(3, NODE_LEVEL_V0_3), 0);
    assert_int_equal(fence("o/"), ERR_UNSUPPORTED);
}

static void test_report_from_before_a_round_trip_is_refused(void **unused)
{
    (void)unused;
    add("o/");
    for (int ahead = 0; ahead < 2; ahead++) {
        struct range_step step = transfer(A, 0, "o/m");
        move(A, 2, ahead);
        assert_int_equal(run(ahead ? transfer(A, 0, "o/m") : step), ERR_VERSION_MISMATCH);
        move(A, 1, ahead);
        assert_int_equal(run(step), ERR_VERSION_MISMATCH);
    }
    struct range_step step = transfer(A, 0, "o/m");
    step.reported_config++;
    assert_int_equal(run(step), ERR_VERSION_MISMATCH);
    step.reported_config--;
    move(0, 2, false); /* other shards do not matter */
    assert_int_equal(run(step), 0);
    step.key = bytes_of_string("o/c");
    assert_int_equal(run(step), ERR_VERSION_MISMATCH);
}

static void test_one_config_takes_disjoint_steps_once(void **unused)
{
    (void)unused;
    add("o/");
    assert_int_equal(run(transfer(A, 0, "o/m")), 0);
    uint64_t number = latest()->number;
    const struct range_step leave = {.kind = RANGE_STEP_MOVE,
                                     .shard = A,
                                     .group = 2,
                                     .why = CONFIG_JOB_MERGE,
                                     .reported_config = number};
    const struct msg_change_ranges_request request = {
        .header = {.client_id = 7, .sequence = 1},
        .action = RANGE_ACTION_STEPS,
        .step_count = 6,
        .steps = {transfer(A, 0, "o/f"), transfer(A, 0, "o/c"), leave, transfer(B, C, ""),
                  transfer(B, A, ""), transfer(B, 0, "o/t")}};
    assert_int_equal(change(&request), 0);
    assert_int_equal(change(&request), 0);
    assert_int_equal(latest()->number, number + 1);
    assert_int_equal(latest()->job_count, 0);
    assert_int_equal(latest()->map->order_count, 4);
    assert_memory_equal(latest()->map->order, ((uint32_t[]){A, C, B, D}), 4 * sizeof(uint32_t));
}

static void test_invalid_steps_change_nothing(void **unused)
{
    (void)unused;
    add("a");
    add("b");
    assert_int_equal(run(transfer(A, 0, "am")), 0);
    move(C, 2, false);
    uint64_t number = latest()->number;
    assert_int_equal(run(transfer(C, A, "")), ERR_INVALID); /* another group */
    assert_int_equal(run(transfer(C, B, "")), ERR_INVALID); /* another prefix */
    assert_int_equal(run(transfer(A, A, "")), ERR_INVALID);
    assert_int_equal(run(transfer(C, B, "ax")), ERR_INVALID);
    assert_int_equal(run(transfer(C, 0, "am")), ERR_INVALID);
    assert_int_equal(run(transfer(B, 0, "b{channels}x")), ERR_INVALID);
    assert_int_equal(run(transfer(A, 0, "")), ERR_SHARD_RANGE);
    assert_int_equal(run(transfer(UINT32_MAX, 0, "x")), ERR_SHARD_RANGE);
    assert_int_equal(CHANGE(SET, .target_bytes = 1), ERR_INVALID);
    assert_int_equal(CHANGE(PAUSE, .manual = true), 0);
    assert_int_equal(run(transfer(B, 0, "bm")), ERR_VERSION_MISMATCH);
    assert_int_equal(latest()->number, number);
}

static void test_only_a_leave_moves_ranges_and_spares(void **unused)
{
    (void)unused;
    add("o/");
    for (uint32_t i = 0; i < RANGE_EVENTS_MAX / 2; i++) {
        assert_int_equal(run(transfer(A, i == 0 ? 0 : B, "o/m")), 0);
        assert_int_equal(run(transfer(B, A, "")), 0);
    }
    assert_int_equal(state.ranges->info.events[0].kind, RANGE_EVENT_SPLIT);
    assert_int_equal(join(3, NODE_LEVEL_V0_3), ERR_UNSUPPORTED);
    assert_int_equal(join(3, NODE_LEVEL_V0_4), 0);
    assert_memory_equal(latest()->owners + A, ((uint64_t[]){1, 1}), 2 * sizeof(uint64_t));
    struct buf body = {0};
    msg_leave_request_encode(&(struct msg_leave_request){.group_count = 1, .group_ids = {1}},
                             &body);
    assert_int_equal(apply(CONFIG_COMMAND_LEAVE, &body), 0);
    assert_memory_equal(latest()->owners + A, ((uint64_t[]){2, 3}), 2 * sizeof(uint64_t));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_late_result_does_not_end_a_newer_fence),
        TEST(test_prefixes_stay_recent_until_the_newest_has_aged),
        TEST(test_older_group_and_prefix_exclude_each_other),
        TEST(test_report_from_before_a_round_trip_is_refused),
        TEST(test_one_config_takes_disjoint_steps_once),
        TEST(test_invalid_steps_change_nothing),
        TEST(test_only_a_leave_moves_ranges_and_spares),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
