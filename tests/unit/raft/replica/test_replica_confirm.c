/* Host 0 leads two groups. The heartbeats of one confirm the reads of the other, but only while that
 * one's followers are still in its term. */
#include "base/log.h"
#include "raft/replica/confirm/confirm_board.h"
#include "support/base_test.h"
#include "support/node/harness_hosts.h"
#include "support/node/harness_internal.h"
#include "support/node/kv_ask.h"

#define LIMIT_NS  (20 * SIM_S)
#define PROMPT_NS (8 * SIM_MS) /* a few round trips, and less than a tick */

struct scene {
    struct harness_hosts *hosts;
    struct harness *first;
    struct harness *second;
    unsigned first_served;
    unsigned second_served;
};

static void ignore_result(void *, int)
{
}

static void lead_on_host_0(struct harness *group)
{
    int leader = harness_wait_leader(group, LIMIT_NS);
    assert_true(leader >= 0);
    harness_transfer(group, (uint32_t)leader, 1, ignore_result, nullptr);
    harness_run_for(group, SIM_S);
    assert_int_equal(harness_leader(group), 0);
}

static void open_scene(struct scene *scene)
{
    struct harness_options options = harness_options_default(1);
    options.machine = kv_machine_for_harness();
    *scene = (struct scene){.hosts = harness_hosts_create(&options, 2, FAKE_CRASH_ANY)};
    scene->first = harness_hosts_group(scene->hosts, 0);
    scene->second = harness_hosts_group(scene->hosts, 1);
    for (uint32_t host = 0; host < HARNESS_HOST_COUNT; host++) {
        harness_host_start(scene->hosts, host);
    }
    harness_start_all(scene->first);
    harness_start_all(scene->second);
    harness_run_for(scene->first, 3 * SIM_S);
    lead_on_host_0(scene->first);
    lead_on_host_0(scene->second);
    harness_run_for(scene->first, 5 * SIM_S);
}

static void count_served(void *context, int error)
{
    *(unsigned *)context += error == 0;
}

/* Each pair of reads arrives together. Either group's round may run first. */
static void read_pairs(struct scene *scene, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        harness_read(scene->first, 0, count_served, &scene->first_served);
        harness_read(scene->second, 0, count_served, &scene->second_served);
        harness_run_for(scene->first, PROMPT_NS);
    }
}

static uint64_t frame_count(const struct scene *scene)
{
    return harness_counters(scene->first)->frames_sent +
           harness_counters(scene->second)->frames_sent;
}

static void test_reads_of_two_groups_share_heartbeats(void **)
{
    struct scene scene;
    open_scene(&scene);
    uint64_t before = frame_count(&scene);
    for (unsigned i = 1; i <= 10; i++) {
        read_pairs(&scene, 1);
        assert_int_equal(scene.first_served, i);
        assert_int_equal(scene.second_served, i);
    }
    /* Two heartbeats and their replies for each pair, and one regular round of each group. */
    assert_in_range(frame_count(&scene) - before, 1, (10 + 2) * 4);
    harness_hosts_destroy(scene.hosts);
}

static void test_deposed_leader_serves_no_read(void **)
{
    struct scene scene;
    open_scene(&scene);
    harness_partition(scene.second, 1U);
    for (uint32_t host = 1; host < HARNESS_HOST_COUNT; host++) {
        replica_peer_closed(harness_replica(scene.second, host), 1);
    }
    for (unsigned i = 0; i < 20 && harness_leader(scene.second) == 0; i++) {
        harness_run_for(scene.first, PROMPT_NS);
    }
    assert_true(harness_leader(scene.second) > 0);
    read_pairs(&scene, 8);
    assert_true(replica_leads(harness_replica(scene.second, 0)));
    harness_run_for(scene.first, SIM_S);
    assert_int_equal(scene.first_served, 8);
    assert_int_equal(scene.second_served, 0);
    harness_hosts_destroy(scene.hosts);
}

static void test_lost_probe_delays_another_group_once(void **)
{
    struct scene scene;
    open_scene(&scene);
    harness_partition(scene.second, 1U);
    harness_read(scene.second, 0, count_served, &scene.second_served);
    read_pairs(&scene, 13); /* a heartbeat interval */
    assert_int_equal(scene.first_served, 13);
    for (unsigned i = 14; i < 24; i++) {
        read_pairs(&scene, 1);
        assert_int_equal(scene.first_served, i);
    }
    harness_hosts_destroy(scene.hosts);
}

static void test_closed_replica_advances_the_epoch(void **)
{
    struct scene scene;
    open_scene(&scene);
    const struct confirm_board *board = scene.second->slots[1].confirm_board;
    uint64_t epoch = confirm_board_epoch(board);
    harness_stop(scene.second, 1);
    assert_int_not_equal(confirm_board_epoch(board), epoch);
    harness_hosts_destroy(scene.hosts);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_reads_of_two_groups_share_heartbeats),
        cmocka_unit_test(test_deposed_leader_serves_no_read),
        cmocka_unit_test(test_lost_probe_delays_another_group_once),
        cmocka_unit_test(test_closed_replica_advances_the_epoch),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
