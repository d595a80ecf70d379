/* Single planning rounds, in the order of the rules of cluster/placement/plan.h. Nodes are numbered from 1,
 * and a group's first replica on node N has the ID N. */
#include "cluster/placement/plan.h"

#include "support/base_test.h"

#include <stdio.h>

enum { SCENE_MAX = 16, AFTER_MS = 5 * 60 * 1000 };

static struct scene {
    struct topology topology;
    struct plan plan;
    struct cluster_view view;
    struct node_view nodes[SCENE_MAX];
    struct group_view groups[SCENE_MAX];
} scene;

/* One node for each letter, which names its zone. */
static void add_nodes(const char *zones)
{
    for (size_t i = 0; zones[i] != '\0'; i++) {
        struct topology_node node = {
            .id = i + 1, .zone = {zones[i]}, .cores = 4, .memory_bytes = UINT64_C(8) << 30};
        (void)snprintf(node.address, sizeof(node.address), "n%zu:7400", i + 1);
        (void)topology_add_node(&scene.topology, &node);
        scene.nodes[i] =
            (struct node_view){.heard = true, .up_ms = AFTER_MS, .disk_free_bytes = 1 << 30};
    }
}

/* A voter on the node of each digit; the first one leads. The first group is the controllers. */
static void add_group(const char *nodes)
{
    uint64_t id = scene.view.group_count++;
    struct group_view *group = &scene.groups[id];
    *group = (struct group_view){.id = id,
                                 .leader_id = (uint64_t)(nodes[0] - '0'),
                                 .members_committed = true,
                                 .is_joined = true};
    for (size_t i = 0; nodes[i] != '\0'; i++) {
        uint64_t node_id = (uint64_t)(nodes[i] - '0');
        uint32_t offset = TOPOLOGY_PORT_FIRST + (uint32_t)id;
        topology_add_replica(&scene.topology,
                             &(struct topology_replica){id, node_id, node_id, offset});
        struct member_view *member = &group->members[group->member_count++];
        *member = (struct member_view){.id = node_id,
                                       .responds = true,
                                       .is_listed = id != 0,
                                       .is_member = true,
                                       .is_active = true,
                                       .caught_up = true};
        topology_address(topology_find_node(&scene.topology, node_id)->address, offset,
                         member->address);
    }
    scene.view.shard_count = 4 * (uint32_t)id; /* so that no further group is created */
}

static void silence(uint64_t node_id, uint64_t silent_ms)
{
    scene.nodes[node_id - 1].silent_ms = silent_ms;
    for (size_t i = 0; i < scene.view.group_count; i++) {
        for (uint32_t k = 0; k < scene.groups[i].member_count; k++) {
            struct member_view *member = &scene.groups[i].members[k];
            if (member->id == node_id) {
                member->responds = member->is_active = member->caught_up = silent_ms == 0;
            }
        }
    }
}

/* Returns the number of jobs of a kind after the round. */
static size_t plan_jobs(enum job_kind kind)
{
    plan_round(&scene.topology, &scene.view, &scene.plan);
    size_t count = 0;
    for (size_t i = 0; i < scene.topology.jobs.count; i++) {
        count += scene.topology.jobs.items[i].kind == kind;
    }
    return count;
}

static int set_up(void **state)
{
    (void)state;
    scene = (struct scene){
        .view = {.now_ms = 10 * AFTER_MS, .nodes = scene.nodes, .groups = scene.groups}};
    topology_init(&scene.topology);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    topology_deinit(&scene.topology);
    plan_deinit(&scene.plan);
    return 0;
}

static void test_repair_of_a_dead_node_stays_in_its_zone(void **state)
{
    (void)state;
    add_nodes("abcabc");
    add_group("456");
    add_group("123");
    silence(3, AFTER_MS - 1);
    assert_int_equal(plan_jobs(JOB_REPLACE), 0);
    silence(3, AFTER_MS);
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_int_equal(scene.topology.jobs.items[0].reason, JOB_NODE_DEAD);
    assert_string_equal(scene.topology.jobs.items[0].to, "n6:7400");
}

static void test_five_replicas_in_three_zones_use_a_fourth(void **state)
{
    (void)state;
    scene.topology.settings.replicas = 5;
    add_nodes("aabbcd");
    add_group("12345");
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_string_equal(scene.topology.jobs.items[0].to, "n6:7400");
}

static void test_repair_without_space_says_why(void **state)
{
    (void)state;
    add_nodes("aaaaa");
    add_group("124");
    add_group("123");
    scene.groups[1].bytes = 1 << 30;
    silence(3, AFTER_MS);
    assert_int_equal(plan_jobs(JOB_REPLACE), 0);
    assert_non_null(strstr(scene.plan.waiting, "disk space"));
}

static void test_replication_factor_one_keeps_three_controllers(void **state)
{
    (void)state;
    scene.topology.settings.replicas = 1;
    add_nodes("abc");
    add_group("123");
    add_group("123");
    assert_int_equal(plan_jobs(JOB_REMOVE), 1);
    assert_int_equal(scene.topology.jobs.items[0].group_id, 1);
}

static void test_removal_that_would_cost_the_majority_is_planned_again(void **state)
{
    (void)state;
    scene.topology.settings.replicas = 1;
    add_nodes("abc");
    add_group("123");
    add_group("123");
    assert_int_equal(plan_jobs(JOB_REMOVE), 1);
    uint64_t other_id = scene.topology.jobs.items[0].old_id == 2 ? 3 : 2;
    silence(other_id, PLAN_SILENT_MS);
    assert_int_equal(plan_jobs(JOB_REMOVE), 1);
    assert_int_equal(scene.plan.actions.count, 0);
    assert_int_equal(scene.topology.jobs.items[0].old_id, other_id);
}

static void test_group_without_a_majority_is_left_alone(void **state)
{
    (void)state;
    add_nodes("aaaaaaaaa");
    add_group("456");
    add_group("123");
    silence(1, AFTER_MS);
    silence(2, AFTER_MS);
    scene.groups[1].leader_id = 0;
    assert_int_equal(plan_jobs(JOB_REPLACE), 0);
    assert_int_equal(scene.topology.jobs.count, 0);
    assert_non_null(strstr(scene.plan.waiting, "majority"));
}

static void test_unassigned_replica_is_kept_while_a_voter_is_missing(void **state)
{
    (void)state;
    add_nodes("aaaa");
    add_group("123");
    add_group("123");
    const struct topology_replica stored = {1, 4, 4, 3};
    assert_true(plan_may_delete(&scene.topology, &scene.view, &stored));
    silence(3, PLAN_SILENT_MS);
    assert_false(plan_may_delete(&scene.topology, &scene.view, &stored));
    const struct topology_replica unknown = {9, 4, 4, 3};
    assert_false(plan_may_delete(&scene.topology, &scene.view, &unknown));
}

static void test_zone_outage_holds_repairs_and_restarts_the_wait(void **state)
{
    (void)state;
    add_nodes("abcabcabab");
    add_group("126");
    silence(3, AFTER_MS);
    silence(6, AFTER_MS);
    assert_int_equal(plan_jobs(JOB_REPLACE), 0);
    assert_non_null(strstr(scene.plan.waiting, "2 of 10"));
    silence(3, 0);
    scene.view.now_ms += AFTER_MS - 1;
    assert_int_equal(plan_jobs(JOB_REPLACE), 0);
    scene.view.now_ms++;
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
}

static void test_node_receives_a_limited_number_of_replicas(void **state)
{
    (void)state;
    add_nodes("aaaa");
    add_group("124");
    add_group("123");
    add_group("213");
    add_group("123");
    silence(3, AFTER_MS);
    assert_int_equal(plan_jobs(JOB_REPLACE), PLAN_COPIES_MAX);
}

static void test_groups_follow_the_weight_of_the_nodes(void **state)
{
    (void)state;
    add_nodes("abc");
    add_group("123");
    scene.topology.nodes.items[0].cores = 8;
    scene.view.shard_count = 256;
    assert_int_equal(plan_jobs(JOB_CREATE), 4);
}

static size_t groups_on_large_nodes(uint32_t shard_count)
{
    add_nodes("abc");
    add_group("123");
    for (size_t i = 0; i < 3; i++) {
        scene.topology.nodes.items[i].cores = 64;
        scene.topology.nodes.items[i].memory_bytes = UINT64_C(128) << 30;
    }
    scene.view.shard_count = shard_count;
    return plan_jobs(JOB_CREATE);
}

static void test_large_nodes_lead_ten_groups_each(void **state)
{
    (void)state;
    assert_int_equal(groups_on_large_nodes(512), 30);
}

static void test_groups_grow_to_one_for_each_shard(void **state)
{
    (void)state;
    assert_int_equal(groups_on_large_nodes(24), 24);
}

static void test_groups_of_few_shards_stay_equal(void **state)
{
    (void)state;
    assert_int_equal(groups_on_large_nodes(32), 16);
}

static void test_ranges_allow_more_groups_than_hash_shards(void **state)
{
    (void)state;
    scene.view.range_count = 76;
    assert_int_equal(groups_on_large_nodes(4), 20);
}

static void test_group_is_not_created_without_a_port_for_each_replica(void **state)
{
    (void)state;
    add_nodes("abc");
    add_group("123");
    scene.nodes[1].stored_ports = UINT64_MAX;
    scene.view.shard_count = 256;
    assert_int_equal(plan_jobs(JOB_CREATE), 0);
    assert_non_null(strstr(scene.plan.waiting, "port"));
}

static void test_balancing_leaves_a_difference_of_one(void **state)
{
    (void)state;
    add_nodes("aaaa");
    add_group("123");
    add_group("123");
    (void)plan_jobs(JOB_REPLACE);
    assert_int_equal(scene.topology.jobs.count, 0);
    add_group("213");
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_string_equal(scene.topology.jobs.items[0].to, "n4:7400");
}

static void test_paused_drain_acts_only_on_a_single_step(void **state)
{
    (void)state;
    add_nodes("abc");
    add_group("123");
    scene.topology.settings.paused = true;
    scene.topology.nodes.items[0].mode = TOPOLOGY_DRAINED;
    assert_int_equal(plan_jobs(JOB_TRANSFER), 1);
    assert_int_equal(plan_jobs(JOB_TRANSFER), 1);
    assert_int_equal(scene.plan.actions.count, 0);
    scene.topology.jobs.items[0].single_step = true;
    assert_int_equal(plan_jobs(JOB_TRANSFER), 1);
    assert_int_equal(scene.plan.actions.count, 1);
}

static void test_long_pause_does_not_time_out_a_job(void **state)
{
    (void)state;
    add_nodes("aaaa");
    add_group("123");
    scene.topology.settings.paused = true;
    scene.topology.nodes.items[2].mode = TOPOLOGY_REMOVING;
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    scene.view.now_ms += AFTER_MS;
    scene.topology.settings.paused = false;
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_int_equal(scene.topology.history.count, 0);
    scene.view.now_ms += PLAN_STEP_MS;
    (void)plan_jobs(JOB_REPLACE);
    assert_int_equal(scene.topology.history.items[0].step, JOB_STEP_CANCELED);
}

static void test_briefly_silent_node_is_not_forgotten_with_its_data(void **state)
{
    (void)state;
    add_nodes("aaaa");
    add_group("123");
    scene.topology.nodes.items[3].mode = TOPOLOGY_REMOVING;
    silence(4, PLAN_SILENT_MS);
    for (uint64_t heard = 0; heard <= 1; heard++) {
        scene.nodes[3].heard = heard != 0;
        scene.nodes[3].stored_ports = heard;
        (void)plan_jobs(JOB_REMOVE);
        assert_false(topology_was_removed(&scene.topology, 4));
    }
    scene.nodes[3].silent_ms = 10000;
    (void)plan_jobs(JOB_REMOVE);
    assert_true(topology_was_removed(&scene.topology, 4));
}

static void test_old_disk_that_returns_supersedes_its_replacement(void **state)
{
    (void)state;
    add_nodes("aaaa");
    add_group("123");
    struct topology_node *nodes = scene.topology.nodes.items;
    memcpy(nodes[3].address, nodes[2].address, sizeof(nodes[3].address));
    silence(3, PLAN_SILENT_MS);
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_int_equal(nodes[2].mode, TOPOLOGY_REMOVING);
    silence(3, 0);
    silence(4, PLAN_SILENT_MS);
    for (int round = 0; round < 3; round++) {
        assert_int_equal(plan_jobs(JOB_REMOVE), 0);
        assert_int_equal(nodes[2].mode, TOPOLOGY_ACTIVE);
    }
    assert_true(topology_was_removed(&scene.topology, 4));
    assert_false(topology_was_removed(&scene.topology, 3));
}

/* Returns whether a group whose creation has timed out may be deleted. */
static bool may_delete_unstarted_group(uint64_t instance_id)
{
    add_nodes("aaa");
    add_group("123");
    add_group("123");
    scene.groups[1].is_joined = false;
    scene.groups[1].is_released = true;
    scene.groups[1].leader_id = 0;
    const struct topology_job job = {
        .id = 1, .kind = JOB_CREATE, .step = JOB_STEP_START, .group_id = 1, .step_ms = 1};
    ARRAY_PUSH(&scene.topology.jobs, job);
    scene.topology.last_job_id = scene.topology.last_group_id = 1;
    scene.view.instance_id = instance_id;
    for (int round = 0; round < 3 && !topology_is_retired(&scene.topology, 1); round++) {
        (void)plan_jobs(JOB_CREATE);
        scene.view.now_ms += AFTER_MS;
    }
    return topology_is_retired(&scene.topology, 1);
}

static void test_group_that_cannot_start_is_deleted(void **state)
{
    (void)state;
    assert_true(may_delete_unstarted_group(0));
}

static void test_recovered_controllers_keep_a_group_that_may_have_joined(void **state)
{
    (void)state;
    assert_false(may_delete_unstarted_group(7));
}

static void lose_third_of_five(void)
{
    add_nodes("aaaaa");
    add_group("124");
    add_group("123");
    silence(3, AFTER_MS);
}

static void test_repair_prefers_free_space(void **state)
{
    (void)state;
    lose_third_of_five();
    scene.nodes[4].disk_free_bytes *= 4;
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_string_equal(scene.topology.jobs.items[0].to, "n5:7400");
}

static void test_repair_uses_an_unfit_node_only_as_a_last_resort(void **state)
{
    (void)state;
    lose_third_of_five();
    add_group("523");
    add_group("153");
    scene.nodes[0].disk_full = scene.nodes[1].disk_full = true;
    scene.nodes[3].vitals.clock_offset_ms = 60000;
    assert_int_equal(plan_jobs(JOB_REPLACE), 3);
    assert_string_equal(scene.topology.jobs.items[0].to, "n5:7400");
    assert_string_equal(scene.topology.jobs.items[1].to, "n4:7400");
}

static void test_clock_step_keeps_the_time_limit_of_a_job(void **state)
{
    (void)state;
    lose_third_of_five();
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    scene.view.now_ms += AFTER_MS;
    plan_shift_times(&scene.topology, &scene.plan, AFTER_MS);
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    scene.view.now_ms -= 2 * AFTER_MS; /* another leader, with another clock */
    assert_int_equal(plan_jobs(JOB_REPLACE), 1);
    assert_int_equal(scene.topology.history.count, 0);
    scene.view.now_ms += PLAN_STEP_MS;
    (void)plan_jobs(JOB_REPLACE);
    assert_int_equal(scene.topology.history.count, 1);
    assert_int_equal(scene.topology.history.items[0].cancel, JOB_CANCEL_NOT_STARTED);
}

static void test_different_defects_move_leaders_to_a_recovering_node(void **state)
{
    (void)state;
    add_nodes("aaa");
    add_group("123");
    add_group("213");
    scene.nodes[0].vitals.clock_offset_ms = 60000;
    scene.nodes[1].vitals.sync_fails = true;
    scene.topology.nodes.items[2].unfit_signals = 1;
    assert_int_equal(plan_jobs(JOB_TRANSFER), 0);
    scene.view.now_ms += FITNESS_CONFIRM_MS;
    assert_int_equal(plan_jobs(JOB_TRANSFER), 2);
    assert_string_equal(scene.topology.jobs.items[0].to, "n3:7400");
    assert_string_equal(scene.topology.jobs.items[1].to, "n3:7400");
}

static void test_brief_signals_move_no_replica(void **state)
{
    (void)state;
    add_nodes("aaaa");
    add_group("123");
    for (int second = 0; second < 2 * AFTER_MS / 1000; second++) {
        scene.view.now_ms += 1000;
        scene.nodes[2].vitals.sync_fails = second % 25 < 4;
        assert_int_equal(plan_jobs(JOB_REPLACE), 0);
    }
    assert_int_not_equal(scene.topology.nodes.items[2].unfit_signals, 0);
}

#define CASE(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(test_repair_of_a_dead_node_stays_in_its_zone),
        CASE(test_repair_prefers_free_space),
        CASE(test_repair_uses_an_unfit_node_only_as_a_last_resort),
        CASE(test_clock_step_keeps_the_time_limit_of_a_job),
        CASE(test_different_defects_move_leaders_to_a_recovering_node),
        CASE(test_brief_signals_move_no_replica),
        CASE(test_five_replicas_in_three_zones_use_a_fourth),
        CASE(test_repair_without_space_says_why),
        CASE(test_replication_factor_one_keeps_three_controllers),
        CASE(test_removal_that_would_cost_the_majority_is_planned_again),
        CASE(test_group_without_a_majority_is_left_alone),
        CASE(test_unassigned_replica_is_kept_while_a_voter_is_missing),
        CASE(test_zone_outage_holds_repairs_and_restarts_the_wait),
        CASE(test_node_receives_a_limited_number_of_replicas),
        CASE(test_groups_follow_the_weight_of_the_nodes),
        CASE(test_large_nodes_lead_ten_groups_each),
        CASE(test_groups_grow_to_one_for_each_shard),
        CASE(test_groups_of_few_shards_stay_equal),
        CASE(test_ranges_allow_more_groups_than_hash_shards),
        CASE(test_group_is_not_created_without_a_port_for_each_replica),
        CASE(test_balancing_leaves_a_difference_of_one),
        CASE(test_paused_drain_acts_only_on_a_single_step),
        CASE(test_long_pause_does_not_time_out_a_job),
        CASE(test_briefly_silent_node_is_not_forgotten_with_its_data),
        CASE(test_old_disk_that_returns_supersedes_its_replacement),
        CASE(test_group_that_cannot_start_is_deleted),
        CASE(test_recovered_controllers_keep_a_group_that_may_have_joined),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
