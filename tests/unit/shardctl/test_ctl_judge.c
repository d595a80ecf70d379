/* What is found of a group's replicas from what they say. The words stand in test_ctl_health.c. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shardctl/status/judge.h"
#include "support/keywords.h"
#include <string.h>

enum { REPLICAS = 3, GROUP = 1, COMMITTED = 100 };

struct group {
    struct view view;
    struct view_replica replicas[REPLICAS];
    struct msg_status_response statuses[REPLICAS];
};

static struct group group; /* each case makes it anew: replica 1 leads, all is well */

static void make_well(void)
{
    group = (struct group){.view = {.replicas = group.replicas, .count = REPLICAS}};
    for (uint32_t i = 0; i < REPLICAS; i++) {
        struct msg_status_response *status = &group.statuses[i];
        *status = (struct msg_status_response){.group_id = GROUP,
                                               .replica_id = i + 1,
                                               .term = 2,
                                               .leader_id = 1,
                                               .commit = COMMITTED,
                                               .applied = COMMITTED,
                                               .foundation = 7,
                                               .member_count = REPLICAS};
        (void)strcpy(status->role, i == 0 ? "leader" : "follower");
        for (uint32_t k = 0; k < REPLICAS; k++) {
            status->members[k] = (struct msg_member){.id = k + 1, .active = true};
            (void)snprintf(status->members[k].address, ADDRESS_BYTES_MAX, "host%u:1", k + 1);
        }
        group.replicas[i] = (struct view_replica){.group_id = GROUP, .id = i + 1, .status = status};
        (void)snprintf(group.replicas[i].address, ADDRESS_BYTES_MAX, "host%u:1", i + 1);
    }
}

/* So many problems with replica 2 (and none with the others), of which one may pass. */
static void expect(size_t problems, bool passing)
{
    struct findings findings = {0};
    bool may_pass;
    judge_group(&group.view, GROUP, COMMITTED, &findings);
    assert_int_equal(findings_problems(&findings, "host2:1", &may_pass), problems);
    assert_int_equal(may_pass, passing);
    assert_int_equal(findings_problems(&findings, NULL, &may_pass), problems);
    findings_deinit(&findings);
    make_well();
}

static void test_a_replica_is_well_only_with_all_it_takes(void **state)
{
    (void)state;
    struct msg_status_response *leader = &group.statuses[0];
    struct msg_status_response *second = &group.statuses[1];
    make_well();
    expect(0, false);
    second->applied = 0;
    expect(1, true);
    second->applied = COMMITTED - 1;
    expect(1, true);
    second->leader_id = 0;
    expect(1, true);
    leader->members[1].active = false;
    expect(1, true);
    leader->members[1].id = 4;
    expect(1, false);
    second->foundation = 8;
    expect(1, false);
    second->foundation = 0; /* an older server says none */
    expect(0, false);
    second->group_id = 2;
    expect(1, false);
    (void)strcpy(second->attention, "anything");
    expect(1, true);
    leader->members[1].learner = true;
    expect(1, true);
    leader->scrub = (struct msg_scrub_status){
        .difference_count = 2,
        .differences = {{.shard = 1, .replica_id = 2}, {.shard = 5, .replica_id = 2}}};
    expect(1, false);
    second->disk_total_bytes = 100ull << 30;
    second->disk_free_bytes = (10ull << 30) - 1;
    expect(1, false);
    second->disk_total_bytes = 100ull << 30;
    second->disk_free_bytes = 10ull << 30;
    expect(0, false);
    group.replicas[1].error = ERR_UNAVAILABLE;
    expect(1, true);
}

static void test_without_a_leader_nobody_is_well(void **state)
{
    (void)state;
    struct findings findings = {0};
    bool may_pass;
    make_well();
    (void)strcpy(group.statuses[0].role, "follower");
    judge_group(&group.view, GROUP, 0, &findings);
    for (int i = 0; i < REPLICAS; i++) {
        assert_int_equal(findings_problems(&findings, group.replicas[i].address, &may_pass), 1);
    }
    findings_deinit(&findings);
}

/* Two of three came back empty and lead each other; the third one has everything. */
static void test_a_leader_that_began_anew_is_found(void **state)
{
    (void)state;
    struct findings findings = {0};
    bool may_pass;
    make_well();
    group.statuses[0].commit = group.statuses[0].applied = 5;
    group.statuses[1].commit = group.statuses[1].applied = 5;
    judge_group(&group.view, GROUP, COMMITTED, &findings);
    assert_int_equal(findings.count, 1);
    assert_non_null(strstr(findings.items[0].text, "keep every disk"));
    for (int i = 0; i < REPLICAS; i++) {
        assert_true(findings_problems(&findings, group.replicas[i].address, &may_pass) > 0);
    }
    findings_deinit(&findings);
}

/* Then no disk may be given up, and nobody is told to replace one. */
static void test_rows_without_a_majority_are_the_groups_problem(void **state)
{
    (void)state;
    struct findings findings = {0};
    make_well();
    group.statuses[0].scrub = (struct msg_scrub_status){
        .difference_count = 2,
        .differences = {{.shard = 5, .replica_id = 2}, {.shard = 5, .replica_id = 3}}};
    judge_group(&group.view, GROUP, 0, &findings);
    assert_int_equal(findings.count, 1);
    assert_string_equal(findings.items[0].address, "");
    assert_non_null(strstr(findings.items[0].text, "keep every disk"));
    findings_deinit(&findings);
}

/* The replica that differs may be the only one that still has the rows. */
static void test_sample_mismatch_is_the_groups_problem_and_replaces_no_replica(void **state)
{
    (void)state;
    struct findings findings = {0};
    make_well();
    group.statuses[0].scrub =
        (struct msg_scrub_status){.mismatch_count = 2,
                                  .first_mismatch_shard = 3,
                                  .difference_count = 1,
                                  .differences = {{.shard = 5, .replica_id = 2}}};
    judge_group(&group.view, GROUP, 0, &findings);
    assert_int_equal(findings.count, 1);
    assert_false(findings.items[0].is_note);
    assert_string_equal(findings.items[0].address, "");
    assert_keywords(findings.items[0].text, "2 shards & key sample & shard 3");
    findings_deinit(&findings);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_replica_is_well_only_with_all_it_takes),
        cmocka_unit_test(test_without_a_leader_nobody_is_well),
        cmocka_unit_test(test_a_leader_that_began_anew_is_found),
        cmocka_unit_test(test_rows_without_a_majority_are_the_groups_problem),
        cmocka_unit_test(test_sample_mismatch_is_the_groups_problem_and_replaces_no_replica),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
