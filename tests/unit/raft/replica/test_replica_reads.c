/* A follower knows whether reads need it: its leader's heartbeats come more often then, and another
 * member's connection has closed. */
#include "base/log.h"
#include "support/node/kv_ask.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#define LIMIT_NS (20 * SIM_S)

enum { REPLICAS = 3, READS = 20 };

struct scene {
    struct harness *harness;
    uint32_t leader, follower, other;
};

static void open_scene(struct scene *scene)
{
    struct harness_options options = harness_options_default(3);
    options.machine = kv_machine_for_harness();
    scene->harness = harness_create(&options);
    harness_start_all(scene->harness);
    int leader = harness_wait_leader(scene->harness, LIMIT_NS);
    assert_true(leader >= 0);
    scene->leader = (uint32_t)leader;
    scene->follower = (scene->leader + 1) % REPLICAS;
    scene->other = (scene->leader + 2) % REPLICAS;
    harness_run_for(scene->harness, 3 * SIM_S);
}

static void read_some(struct scene *scene)
{
    for (uint32_t i = 0; i < READS; i++) {
        struct kv_ask read;
        kv_ask_init(&read);
        kv_ask_get(scene->harness, scene->leader, "k1", &read);
        assert_true(kv_ask_wait(scene->harness, &read, LIMIT_NS));
        assert_int_equal(read.error, 0);
        kv_ask_deinit(&read);
    }
}

static bool is_needed(const struct scene *scene, uint32_t slot)
{
    return replica_must_confirm_reads(harness_replica(scene->harness, slot));
}

static void test_replica_must_confirm_reads_while_another_is_away(void **state)
{
    (void)state;
    struct scene scene;
    open_scene(&scene);
    read_some(&scene);
    assert_false(is_needed(&scene, scene.follower)); /* the other one is as good */

    uint64_t away = scene.other + 1;
    harness_stop(scene.harness, scene.other);
    replica_peer_closed(harness_replica(scene.harness, scene.follower), away);
    read_some(&scene);
    assert_true(is_needed(&scene, scene.follower));
    assert_false(is_needed(&scene, scene.leader));

    assert_int_equal(harness_start(scene.harness, scene.other), 0);
    harness_run_for(scene.harness, SIM_S);
    read_some(&scene);
    assert_false(is_needed(&scene, scene.follower));
    harness_destroy(scene.harness);
}

static void test_replica_must_confirm_no_reads_where_only_writes_are(void **state)
{
    (void)state;
    struct scene scene;
    open_scene(&scene);
    read_some(&scene);
    replica_peer_closed(harness_replica(scene.harness, scene.follower), scene.other + 1);
    assert_true(is_needed(&scene, scene.follower));
    harness_stop(scene.harness, scene.other);
    harness_run_for(scene.harness, 3 * SIM_S);
    assert_true(kv_put_many(scene.harness, "k", 50, 10, LIMIT_NS));
    assert_false(is_needed(&scene, scene.follower));
    harness_destroy(scene.harness);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_replica_must_confirm_reads_while_another_is_away),
        cmocka_unit_test(test_replica_must_confirm_no_reads_where_only_writes_are),
    };
    log_set_level(getenv("TEST_LOG") == NULL ? LOG_ERROR : LOG_INFO);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
