/* Small commands gather behind an entry on its way. The leader of three is cut off from the others,
 * so that an entry stays on its way for as long as the test wants: an election timeout at most. */
#include "base/log.h"
#include "support/node/kv_ask.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define LIMIT_NS  (20 * SIM_S)
#define MOMENT_NS (2 * SIM_MS) /* enough for a request and its poll */

enum { ASKS_MAX = 16 };

struct scene {
    struct harness *harness;
    uint32_t leader;
    uint64_t last; /* of its log, when it was cut off: all of it committed */
    struct kv_ask asks[ASKS_MAX];
    uint32_t ask_count;
};

static struct raft_status leader_status(struct scene *scene)
{
    struct node_status status;
    assert_true(harness_is_up(scene->harness, scene->leader));
    replica_status(harness_replica(scene->harness, scene->leader), &status);
    return status.raft;
}

static void open_cut_off(struct scene *scene, uint64_t seed, uint32_t entries_ahead)
{
    struct harness_options options = harness_options_default(seed);
    options.machine = kv_machine_for_harness();
    options.replica.entries_ahead = entries_ahead;
    *scene = (struct scene){.harness = harness_create(&options)};
    harness_start_all(scene->harness);
    int leader = harness_wait_leader(scene->harness, LIMIT_NS);
    assert_true(leader >= 0);
    scene->leader = (uint32_t)leader;
    harness_run_for(scene->harness, SIM_S);
    struct raft_status status = leader_status(scene);
    assert_int_equal(status.state, RAFT_LEADER);
    assert_int_equal(status.commit, status.last.index);
    scene->last = status.last.index;
    harness_partition(scene->harness, 1u << scene->leader);
}

static void close_scene(struct scene *scene)
{
    for (uint32_t i = 0; i < scene->ask_count; i++) {
        kv_ask_deinit(&scene->asks[i]);
    }
    harness_destroy(scene->harness);
}

static struct kv_ask *next_ask(struct scene *scene)
{
    assert_true(scene->ask_count < ASKS_MAX);
    struct kv_ask *ask = &scene->asks[scene->ask_count++];
    kv_ask_init(ask);
    return ask;
}

/* Each in a poll of its own. */
static struct kv_ask *put(struct scene *scene, size_t value_bytes)
{
    struct kv_ask *ask = next_ask(scene);
    char key[16];
    char *value = mem_alloc(value_bytes + 1);
    memset(value, 'v', value_bytes);
    value[value_bytes] = '\0';
    snprintf(key, sizeof(key), "k%u", scene->ask_count);
    kv_ask_put(scene->harness, scene->leader, key, value, ask);
    free(value);
    harness_run_for(scene->harness, MOMENT_NS);
    return ask;
}

/* Entries since the leader was cut off. */
static uint64_t entries(struct scene *scene)
{
    return leader_status(scene).last.index - scene->last;
}

static void expect_all_done(struct scene *scene)
{
    for (uint32_t i = 0; i < scene->ask_count; i++) {
        assert_true(kv_ask_wait(scene->harness, &scene->asks[i], LIMIT_NS));
        assert_int_equal(scene->asks[i].error, 0);
    }
}

static void test_gather_behind_an_entry_on_its_way_into_one(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 1, 1);
    put(&scene, 10);
    assert_int_equal(entries(&scene), 1); /* nothing is on its way: at once */
    for (uint32_t i = 0; i < 5; i++) {
        put(&scene, 10);
        assert_int_equal(entries(&scene), 1);
    }
    harness_heal(scene.harness);
    expect_all_done(&scene);
    assert_int_equal(entries(&scene), 2);
    for (uint32_t i = 0; i < 6; i++) {
        assert_int_equal(scene.asks[i].position.index, scene.last + (i == 0 ? 1 : 2));
    }
    close_scene(&scene);
}

/* They leave with the poll that learns of the commit, not with a later one. */
static void test_gather_ends_with_the_commit(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 2, 1);
    put(&scene, 10);
    put(&scene, 10);
    harness_heal(scene.harness);
    while (leader_status(&scene).commit == scene.last) {
        assert_int_equal(entries(&scene), 1);
        harness_run_for(scene.harness, SIM_US);
    }
    harness_run_for(scene.harness, 10 * SIM_US); /* the round of the loop that goes with it */
    assert_int_equal(entries(&scene), 2);
    expect_all_done(&scene);
    close_scene(&scene);
}

static void test_gather_allows_as_many_entries_ahead_as_told(void **state)
{
    (void)state;
    for (uint32_t ahead = 0; ahead < 4; ahead++) {
        struct scene scene;
        open_cut_off(&scene, 3, ahead);
        for (uint32_t i = 1; i <= 5; i++) {
            put(&scene, 10);
            assert_int_equal(entries(&scene), ahead == 0 || i < ahead ? i : ahead);
        }
        harness_heal(scene.harness);
        expect_all_done(&scene);
        close_scene(&scene);
    }
}

static void test_gather_no_more_than_its_limit(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 4, 1);
    put(&scene, 10);
    put(&scene, REPLICA_GATHERED_BYTES_MAX / 2);
    assert_int_equal(entries(&scene), 1);
    put(&scene, REPLICA_GATHERED_BYTES_MAX / 2); /* and their keys: just over it */
    assert_int_equal(entries(&scene), 2);
    put(&scene, REPLICA_GATHERED_BYTES_MAX / 2); /* counted anew */
    assert_int_equal(entries(&scene), 2);
    harness_heal(scene.harness);
    expect_all_done(&scene);
    assert_int_equal(entries(&scene), 3);
    close_scene(&scene);
}

/* Waiters stand in the order of their entries, and who came first is first in the log. */
static void test_gather_ends_before_a_change_of_members(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 5, 1);
    put(&scene, 10);
    const struct kv_ask *gathered = put(&scene, 10);
    struct kv_ask change = {0};
    harness_change_member(scene.harness, scene.leader, RAFT_REMOVE, (scene.leader + 1) % 3 + 1,
                          kv_ask_changed, &change);
    harness_run_for(scene.harness, MOMENT_NS);
    assert_int_equal(entries(&scene), 3);
    assert_int_equal(leader_status(&scene).membership.position.index, scene.last + 3);
    put(&scene, 10);
    assert_int_equal(entries(&scene), 3);
    harness_heal(scene.harness);
    expect_all_done(&scene);
    assert_int_equal(gathered->position.index, scene.last + 2);
    assert_true(kv_ask_wait(scene.harness, &change, LIMIT_NS));
    assert_int_equal(change.error, 0);
    close_scene(&scene);
}

/* While leadership is handed over the core takes no entry: what gathered is one by then, and what
 * comes is refused at once, as if nothing were on its way. */
static void test_gather_ends_before_a_transfer(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 6, 1);
    put(&scene, 10);
    struct kv_ask *gathered = put(&scene, 10);
    struct kv_ask transfer = {0};
    harness_transfer(scene.harness, scene.leader, (scene.leader + 1) % 3 + 1, kv_ask_changed,
                     &transfer);
    harness_run_for(scene.harness, MOMENT_NS);
    assert_int_equal(entries(&scene), 2);
    const struct kv_ask *late = put(&scene, 10);
    assert_true(late->answered);
    assert_int_equal(late->error, ERR_BUSY);
    assert_true(late->is_leader_change);
    harness_heal(scene.harness);
    assert_true(kv_ask_wait(scene.harness, gathered, LIMIT_NS));
    assert_int_equal(gathered->error, 0);
    assert_true(kv_ask_wait(scene.harness, &transfer, LIMIT_NS));
    close_scene(&scene);
}

/* What is in the log may yet come to be; what gathered behind it surely does not, and is told so at
 * the same moment. */
static void test_gathered_are_refused_when_leadership_is_lost(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 7, 1);
    struct kv_ask *proposed = put(&scene, 10);
    const struct kv_ask *gathered = put(&scene, 10);
    assert_true(kv_ask_wait(scene.harness, proposed, LIMIT_NS));
    assert_int_equal(proposed->error, ERR_LEADER_LOST);
    assert_true(gathered->answered);
    assert_int_equal(gathered->error, ERR_NOT_LEADER);
    assert_int_equal(entries(&scene), 1);
    close_scene(&scene);
}

static void test_gathered_are_refused_when_the_replica_stops(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 8, 1);
    put(&scene, 10);
    const struct kv_ask *gathered = put(&scene, 10);
    assert_false(gathered->answered);
    harness_stop(scene.harness, scene.leader);
    assert_true(gathered->answered);
    assert_int_equal(gathered->error, ERR_SHUTDOWN);
    close_scene(&scene);
}

/* A read asks for what is acknowledged, and nothing that gathers is. */
static void test_gathered_keep_no_read_waiting(void **state)
{
    (void)state;
    struct scene scene;
    open_cut_off(&scene, 9, 1);
    put(&scene, 10);
    const struct kv_ask *gathered = put(&scene, 10);
    struct kv_ask *read = next_ask(&scene);
    /* Heartbeats go around, entries do not become durable anywhere else. */
    for (uint32_t i = 1; i < 3; i++) {
        harness_set_latency(scene.harness, (scene.leader + i) % 3, REPLICA_PERSIST,
                            (struct harness_latency){400 * SIM_MS, 400 * SIM_MS});
    }
    harness_heal(scene.harness);
    kv_ask_get(scene.harness, scene.leader, "k2", read);
    assert_true(kv_ask_wait(scene.harness, read, LIMIT_NS));
    assert_int_equal(read->error, 0);
    assert_int_equal(read->code, ERR_NOT_FOUND);
    assert_false(gathered->answered);
    assert_int_equal(entries(&scene), 1);
    close_scene(&scene);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_gather_behind_an_entry_on_its_way_into_one),
        cmocka_unit_test(test_gather_ends_with_the_commit),
        cmocka_unit_test(test_gather_allows_as_many_entries_ahead_as_told),
        cmocka_unit_test(test_gather_no_more_than_its_limit),
        cmocka_unit_test(test_gather_ends_before_a_change_of_members),
        cmocka_unit_test(test_gather_ends_before_a_transfer),
        cmocka_unit_test(test_gathered_are_refused_when_leadership_is_lost),
        cmocka_unit_test(test_gathered_are_refused_when_the_replica_stops),
        cmocka_unit_test(test_gathered_keep_no_read_waiting),
    };
    log_set_level(getenv("TEST_LOG") == NULL ? LOG_ERROR : LOG_INFO);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
