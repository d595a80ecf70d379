/* A controller's memory and start-up work do not grow with the number of config changes.
 * An argument sets that number. */
#include "config_test.h"

#include "proto/node_level.h"
#include "shardctrler/config_state.h"
#include "support/fake_vfs.h"

#include <time.h>

enum { HASHED = 64, REPORT_INTERVAL = 100, FLUSH_LOG_BYTES = 64 << 20 };

static uint64_t change_count = 20000;

static struct {
    struct fake_vfs *disk;
    struct config_machine *machine;
    struct state_machine sm;
    struct buf log; /* the sized commands after the last flush */
} controller;

static void apply(struct bytes payload)
{
    const struct state_machine *sm = &controller.sm;
    struct sm_command command = {.payload = payload};
    const struct sm_batch batch = {
        .commands = &command,
        .count = 1,
        .last = {.term = 1, .index = sm->ops->applied(sm->sm).index + 1}};
    assert_int_equal(sm->ops->apply(sm->sm, &batch), 0);
}

/* Returns the number of commands that it replayed. */
static uint32_t start(void)
{
    char why[TEXT_BYTES_MAX];
    uint32_t count = 0;
    assert_int_equal(config_machine_open(fake_vfs_vfs(controller.disk), "/c", &controller.machine,
                                         why, sizeof(why)),
                     0);
    controller.sm = config_machine_interface(controller.machine);
    for (struct reader log = reader_of(buf_view(&controller.log)); reader_left(&log) > 0; count++) {
        apply(get_sized(&log, FLUSH_LOG_BYTES));
    }
    return count;
}

/* Flushes when a replica would. takes the memory of `body` */
static void commit(enum config_command kind, struct buf *body)
{
    const struct state_machine *sm = &controller.sm;
    struct buf payload = {0};
    put_u8(&payload, (uint8_t)kind);
    buf_append_bytes(&payload, buf_view(body));
    put_sized(&controller.log, buf_view(&payload));
    apply(buf_view(&payload));
    buf_deinit(&payload);
    buf_deinit(body);
    if (controller.log.size >= FLUSH_LOG_BYTES || sm->ops->freed_bytes(sm->sm) >= FLUSH_LOG_BYTES) {
        assert_int_equal(sm->ops->flush(sm->sm), 0);
        buf_clear(&controller.log);
    }
}

static void change_ranges(const struct msg_change_ranges_request *request)
{
    struct buf body = {0};
    msg_change_ranges_request_encode(request, &body);
    commit(CONFIG_COMMAND_CHANGE_RANGES, &body);
}

static void create_cluster(void)
{
    struct config_group group = test_group(1);
    struct buf body = {0};
    group.level = NODE_LEVEL_V0_4;
    group.foundation = 1;
    put_varint(&body, HASHED);
    commit(CONFIG_COMMAND_CREATE, &body);
    put_varint(&body, CONFIG_LEVEL);
    commit(CONFIG_COMMAND_RAISE, &body);
    msg_join_request_encode(&(struct msg_join_request){.group_count = 1, .groups = &group}, &body);
    commit(CONFIG_COMMAND_JOIN, &body);
    change_ranges(&(struct msg_change_ranges_request){.action = RANGE_ACTION_FENCE,
                                                      .prefix = bytes_of_string("o/")});
    change_ranges(&(struct msg_change_ranges_request){
        .action = RANGE_ACTION_ADD, .fence_version = SHARD_MAP_FIRST_VERSION + 1});
}

static void split_or_merge(uint64_t round)
{
    uint64_t number = config_machine_latest_number(controller.machine);
    struct range_step step = {.kind = RANGE_STEP_MERGE, .shard = HASHED + 1, .to = HASHED};
    if (round % 2 == 0) {
        step = (struct range_step){.kind = RANGE_STEP_SPLIT,
                                   .shard = HASHED,
                                   .to = round > 0 ? HASHED + 1 : RANGE_NEW_SHARD,
                                   .key = bytes_of_string("o/m")};
    }
    step.why = CONFIG_JOB_MOVE;
    step.reported_config = number;
    change_ranges(&(struct msg_change_ranges_request){
        .action = RANGE_ACTION_STEPS, .step_count = 1, .steps = {step}});
    assert_int_equal(config_machine_latest_number(controller.machine), number + 1);
    if (round % REPORT_INTERVAL == 0) {
        struct buf report = {0};
        history_report_encode(&(struct history_report){1, 1, number}, &report);
        commit(CONFIG_COMMAND_TRUNCATE, &report);
    }
}

static void test_memory_and_replay_stay_bounded(void **state)
{
    (void)state;
    controller.disk = fake_vfs_create(1);
    (void)start();
    create_cluster();
    for (uint64_t round = 0; round < change_count; round++) {
        split_or_merge(round);
    }
    uint64_t number = config_machine_latest_number(controller.machine);
    size_t heap_bytes = test_heap_bytes();
    config_machine_close(controller.machine);
    heap_bytes -= test_heap_bytes();
    clock_t begun = clock();
    uint32_t replayed = start();
    print_message("%zu bytes of memory; a start replays %u commands in %.1f ms of CPU time\n",
                  heap_bytes, replayed, (double)(clock() - begun) * 1000 / CLOCKS_PER_SEC);
    assert_int_equal(config_machine_latest_number(controller.machine), number);
    assert_in_range(heap_bytes, 0, 512 * 1024);
    assert_in_range(replayed, 0, 1024);
    assert_in_range(number - config_machine_complete_from(controller.machine), 0,
                    HISTORY_RECENT_CONFIGS + 8 * HISTORY_FULL_INTERVAL);
    config_machine_close(controller.machine);
    fake_vfs_destroy(controller.disk);
    buf_deinit(&controller.log);
}

int main(int argc, char **argv)
{
    change_count = argc > 1 ? strtoull(argv[1], NULL, 10) : change_count;
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_memory_and_replay_stay_bounded)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
