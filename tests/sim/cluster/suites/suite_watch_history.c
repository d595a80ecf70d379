/* Watchers of one key whose shard migrates to groups that nobody has watched before. One watcher stays connected, and
 * the other resumes from a token. Each must get every put once, in order. Thread: one. */
#include "shardkv/machine/kv_machine.h"
#include "shardkv/service/watch/key_watch.h"
#include "sim/cluster/suites/job_test.h"
#include "sim/cluster/suites/suite.h"

#include <stdlib.h>
#include <string.h>

enum { PUTS_MAX = 20000, VALUE_BYTES = 2000 };

struct follower {
    struct clerk clerk;
    struct skv_watch *watch;
    struct buf token;
    uint32_t received;
};

struct scene {
    struct shard_test *test;
    char key[SIM_NAME_BYTES_MAX]; /* in shard 0 */
    struct follower connected;
    struct follower resuming;
    bool stopping;
    bool stopped;
    uint32_t put_count;
    uint64_t versions[PUTS_MAX];
    uint64_t put_ms[PUTS_MAX]; /* wall clock when it was acknowledged */
};

static void put_next(void *context, void *unused);

static void put_done(void *context, const struct skv_result *result)
{
    struct scene *scene = context;
    SIM_CHECK_EQ(result->outcome, SKV_DONE);
    SIM_CHECK_CMP(scene->put_count, <, PUTS_MAX);
    scene->put_ms[scene->put_count] = sim_now_ns() / SIM_MS;
    scene->versions[scene->put_count++] = result->version;
    sim_after(scene->test->clerk.host, sim_between(0, 10) * SIM_MS, put_next, NULL, scene, NULL);
}

static void put_next(void *context, void *unused)
{
    (void)unused;
    static const char value[VALUE_BYTES];
    struct scene *scene = context;
    scene->stopped = scene->stopping;
    if (!scene->stopped) {
        clerk_start(&scene->test->clerk, SKV_PUT, scene->key, value, sizeof(value), put_done,
                    scene);
    }
}

static bool has_stopped(void *context)
{
    return ((const struct scene *)context)->stopped;
}

static void follower_open(struct scene *scene, struct follower *follower)
{
    char why[SKV_ERROR_TEXT_BYTES] = "";
    const struct skv_watch_options options = {.size = sizeof(options),
                                              .key = scene->key,
                                              .key_size = strlen(scene->key),
                                              .token = follower->token.data,
                                              .token_size = follower->token.size};
    clerk_open(&follower->clerk, scene->test->cluster, NULL);
    struct sim_host *former = sim_enter(follower->clerk.host);
    int code =
        skv_watch_open(follower->clerk.client, &options, 30000, &follower->watch, why, sizeof(why));
    sim_leave(former);
    if (code != SKV_OK) {
        SIM_FAIL("cannot open the watch: %s: %s", skv_code_text(code), why);
    }
}

static void follower_close(struct follower *follower)
{
    size_t size = 0;
    const void *token = skv_watch_token(follower->watch, &size);
    buf_clear(&follower->token);
    buf_append(&follower->token, token, size);
    struct sim_host *former = sim_enter(follower->clerk.host);
    skv_watch_close(follower->watch);
    sim_leave(former);
    clerk_close(&follower->clerk);
}

/* Receives every put that has been acknowledged. Their times must be as far apart as the puts were. */
static void follower_drain(struct scene *scene, struct follower *follower)
{
    uint64_t deadline_ns = sim_now_ns() + 2 * SETTLE_NS;
    uint64_t first_offset_ms = 0;
    while (follower->received < scene->put_count) {
        struct sim_host *former = sim_enter(follower->clerk.host);
        const struct skv_change *change = skv_watch_next(follower->watch, 0);
        sim_leave(former);
        if (change->outcome != SKV_DONE) {
            SIM_CHECK_CMP(sim_now_ns(), <, deadline_ns);
            sim_run(5 * SIM_MS);
            continue;
        }
        if (change->kind == SKV_CHANGE_LOST) {
            SIM_FAIL("changes were lost after %u of %u puts", follower->received, scene->put_count);
        }
        SIM_CHECK_EQ(change->version, scene->versions[follower->received]);
        SIM_CHECK_EQ(change->value_size, VALUE_BYTES);
        uint64_t offset_ms = change->time_ms - scene->put_ms[follower->received];
        first_offset_ms = follower->received == 0 ? offset_ms : first_offset_ms;
        SIM_CHECK_CMP(offset_ms + 5000 - first_offset_ms, <, 10000);
        follower->received++;
    }
}

/* Group 100 has all shards. The log time of group 101 is a minute behind. */
static struct scene *scene_open(void)
{
    struct scene *scene = mem_calloc(1, sizeof(*scene));
    scene->test = shard_test_open(&(struct shard_test_options){0});
    sim_world()->limit_ns += 120 * SIM_S;
    group_crash(shard_test_group(scene->test, 101));
    sim_run(60 * SIM_S);
    group_start(shard_test_group(scene->test, 101));
    (void)cluster_join_one(scene->test->cluster, 100);
    cluster_wait_settled(scene->test->cluster, SETTLE_NS);
    scene->test->cluster->ahead = sim_between(0, 1) == 0;
    clerk_key_in_shard(0, SHARD_TEST_SHARDS, 0, scene->key);
    follower_open(scene, &scene->connected);
    follower_open(scene, &scene->resuming);
    follower_close(&scene->resuming);
    put_next(scene, NULL);
    return scene;
}

static void scene_check(struct scene *scene)
{
    sim_run(200 * SIM_MS);
    scene->stopping = true;
    bool stopped = sim_run_until(SETTLE_NS, has_stopped, scene);
    SIM_CHECK(stopped);
    follower_open(scene, &scene->resuming);
    struct follower *const followers[] = {&scene->resuming, &scene->connected};
    for (uint32_t i = 0; i < 2; i++) {
        follower_drain(scene, followers[i]);
        follower_close(followers[i]);
        buf_deinit(&followers[i]->token);
    }
}

/* The leader of one side may fail during the migration. It stays down, so the others have the whole history. */
static void history_migrates(void)
{
    struct scene *scene = scene_open();
    struct cluster *cluster = scene->test->cluster;
    (void)cluster_join(cluster, (const uint64_t[]){101, 102}, 2);
    cluster_wait_settled(cluster, SETTLE_NS);
    for (uint32_t i = 0; i < 8; i++) {
        uint64_t from = shard_test_owner(scene->test, 0);
        uint64_t to = 100 + (from - 100 + sim_between(1, 2)) % 3;
        struct group *failing = shard_test_group(scene->test, sim_between(0, 1) == 0 ? from : to);
        sim_run(sim_between(0, 1000) * SIM_MS);
        (void)cluster_move(cluster, 0, to);
        sim_run(sim_between(0, 150) * SIM_MS);
        if (group_up_count(failing) == 3 && sim_between(0, 1) == 0) {
            server_crash(group_wait_leader(failing));
        }
        struct owner_wait wait = {.group = shard_test_group(scene->test, to), .shard = 0};
        bool serves = sim_run_until(SETTLE_NS, job_owner_serves, &wait);
        SIM_CHECK(serves);
        sim_run(100 * SIM_MS);
    }
    scene_check(scene);
    for (uint64_t id = 100; id <= 102; id++) {
        group_start(shard_test_group(scene->test, id));
    }
    shard_test_close(scene->test);
    free(scene);
}

/* The one key is copied at once, but its history grows several times as fast as the limit lets it be copied. */
static void history_outruns_the_limit(void)
{
    struct scene *scene = scene_open();
    struct cluster *cluster = scene->test->cluster;
    (void)cluster_join_one(cluster, 101);
    cluster_wait_settled(cluster, SETTLE_NS);
    cluster->ahead = true;
    (void)cluster_change_jobs(cluster, MSG_JOB_LIMIT, 32 * 1024);
    sim_run(SIM_S);
    uint64_t to = 201 - shard_test_owner(scene->test, 0);
    (void)cluster_move(cluster, 0, to);
    struct owner_wait wait = {.group = shard_test_group(scene->test, to), .shard = 0};
    bool serves = sim_run_until(60 * SIM_S, job_owner_serves, &wait);
    SIM_CHECK(serves);
    scene_check(scene);
    shard_test_close(scene->test);
    free(scene);
}

static void replace_group(struct scene *scene, uint64_t from, uint64_t to)
{
    sim_run(2 * SIM_S);
    (void)cluster_join_one(scene->test->cluster, to);
    (void)cluster_leave_one(scene->test->cluster, from);
    cluster_wait_settled(scene->test->cluster, SETTLE_NS);
}

static void history_outlives_its_source(void)
{
    struct scene *scene = scene_open();
    replace_group(scene, 100, 101);
    follower_open(scene, &scene->resuming); /* its token now names group 101 */
    follower_drain(scene, &scene->resuming);
    follower_close(&scene->resuming);
    replace_group(scene, 101, 102);
    group_crash(shard_test_group(scene->test, 100));
    group_crash(shard_test_group(scene->test, 101));
    server_crash(group_wait_leader(shard_test_group(scene->test, 102)));
    uint64_t began_ns = sim_now_ns();
    scene_check(scene);
    SIM_CHECK_CMP(sim_now_ns() - began_ns, <,
                  15 * SIM_S); /* no long wait for a group that has left */
    for (uint64_t id = 100; id <= 102; id++) {
        group_start(shard_test_group(scene->test, id));
    }
    shard_test_close(scene->test);
    free(scene);
}

static bool keeps_changes(struct group *group)
{
    struct kv_table *table = kv_machine_table(server_machine(group_wait_leader(group)));
    bool keeps = table->keeps_changes;
    kv_table_unref(table);
    return keeps;
}

/* A destination that no watcher ever asks keeps changes for WATCH_KEEP_MS after the last shard has arrived. */
static void imported_history_is_released(void)
{
    struct scene *scene = scene_open();
    struct shard_test *test = scene->test;
    struct group *destination = shard_test_group(test, 101);
    sim_world()->limit_ns += 2 * WATCH_KEEP_MS * SIM_MS;
    scene_check(scene);
    (void)cluster_join_one(test->cluster, 101);
    for (uint32_t i = 0; i < 3; i++) {
        sim_run(i == 0 ? SIM_S : WATCH_KEEP_MS * 2 / 3 * SIM_MS);
        if (i == 1) {
            (void)cluster_leave_one(test->cluster, 100);
        }
        cluster_wait_settled(test->cluster, SETTLE_NS);
        clerk_put(&test->clerk, scene->key, "v");
        sim_run(SIM_S);
        SIM_CHECK(keeps_changes(destination));
    }
    sim_run(WATCH_KEEP_MS / 2 * SIM_MS);
    clerk_put(&test->clerk, scene->key, "v");
    sim_run(SIM_S);
    SIM_CHECK(!keeps_changes(destination));
    shard_test_close(test);
    free(scene);
}

struct suite_list suite_watch_history(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.HistoryMigrates", .run = history_migrates, .seeds = 2},
        {.name = "sim.HistoryOutlivesItsSource", .run = history_outlives_its_source},
        {.name = "sim.HistoryOutrunsTheLimit", .run = history_outruns_the_limit, .seeds = 2},
        {.name = "sim.ImportedHistoryIsReleased", .run = imported_history_is_released},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
