/* Replicas compare what their disks have, in a whole cluster: one lies, two lie, leaders change, a shard
 * leaves meanwhile. */
#include "raft/runtime/node.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/kv_machine.h"
#include "shardkv/service/checksum/scrubber.h"
#include "sim/cluster/ranges/churn.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/suites/suite.h"
#include "support/fake_store.h"

#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

enum { KEYS = 10, MANY_KEYS = 30, OVERWRITES = 200 };
#define SCRUB_NS (300 * SIM_S)

/* Group 100 has every shard, with most rows on its disks. */
static struct shard_test *open_test(uint32_t keys)
{
    /* Whether who differed was healed is asked once a minute. */
    sim_world()->limit_ns += 3 * SCRUB_NS;
    struct shard_test *test =
        shard_test_open(&(struct shard_test_options){.keys = keys, .snapshots = true});
    (void)cluster_join_one(test->cluster, 100);
    shard_test_put_all(test, 200);
    char value[1024];
    memset(value, 'w', sizeof(value) - 1);
    value[sizeof(value) - 1] = '\0';
    for (uint32_t i = 0; i < OVERWRITES; i++) { /* so that the others are not in memory any more */
        shard_test_put(test, 0, value);
    }
    cluster_wait_settled(test->cluster, SETTLE_NS);
    return test;
}

static struct scrub_state scrub_of(const struct server *server)
{
    struct kv_table *table = kv_machine_table(server_machine(server));
    struct scrub_state state = table->scrub;
    kv_table_unref(table);
    return state;
}

static void proposed(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)error;
    (void)position;
    (void)result;
    *(bool *)context = true;
}

static bool is_true(void *context)
{
    return *(const bool *)context;
}

/* As Admin.Scrub. */
static void begin(struct group *group)
{
    struct kv_command command;
    struct buf payload = {0};
    bool done = false;
    churn_pause(group->servers[0].cluster->churn); /* a failover would lose the command */
    struct server *leader = group_wait_leader(group);
    struct kv_table *table = kv_machine_table(server_machine(leader));
    int error = scrub_begin(table, 0, &command);
    kv_table_unref(table);
    SIM_CHECK_EQ(error, 0);
    kv_command_encode(&command, &payload);
    struct blob *blob = blob_take_buf(&payload);
    error = node_propose(server_node(leader), blob_view(blob), blob, proposed, &done);
    blob_unref(blob);
    SIM_CHECK_EQ(error, 0);
    bool ended = sim_run_until(SETTLE_NS, is_true, &done);
    SIM_CHECK(ended);
    churn_resume(group->servers[0].cluster->churn);
}

/* A round is over, and nobody is known to differ. */
static bool is_clean(void *context)
{
    struct group *group = context;
    cluster_reap(group->servers[0].cluster);
    const struct server *leader = group_leader(group);
    if (leader == NULL) {
        return false;
    }
    struct scrub_state state = scrub_of(leader);
    return state.round_ms > 0 && !state.running && state.mark_index == 0 &&
           state.difference_count == 0;
}

static void wait_clean(struct group *group)
{
    bool ended = sim_run_until(SCRUB_NS, is_clean, group);
    SIM_CHECK(ended);
}

static void lie(struct server *server)
{
    fake_store_lie(server->store, KEY_SPACE_DATA);
    server->host->disk_fails = true;
}

static void heal(struct server *server)
{
    fake_store_lie(server->store, 0);
    server->host->disk_fails = false;
    server_start(server);
}

static bool has_ended_itself(void *context)
{
    const struct server *server = context;
    return server->host->dying;
}

/* The others have the rows: who lies stops, whether he leads or not, and comes back healed. */
static void scrub_stops_one(void)
{
    struct shard_test *test = open_test(MANY_KEYS);
    struct group *group = shard_test_group(test, 100);
    (void)group_wait_leader(group);
    struct server *liar = &group->servers[sim_between(0, 2)];
    lie(liar);
    begin(group);
    bool ended = sim_run_until(SCRUB_NS, has_ended_itself, liar);
    SIM_CHECK(ended);
    server_reap(liar);
    shard_test_check_all(test);
    const struct server *leader = group_wait_leader(group);
    SIM_CHECK(scrub_of(leader).difference_count > 0);
    heal(liar);
    wait_clean(group);
    shard_test_close(test);
}

/* Whose disk is right cannot be told when two of three lie, each in its own way: nobody is stopped by the
 * same round, and all is told. */
static void scrub_never_stops_two(void)
{
    struct shard_test *test = open_test(MANY_KEYS);
    struct group *group = shard_test_group(test, 100);
    (void)group_wait_leader(group);
    struct server *first = &group->servers[0];
    struct server *second = &group->servers[1];
    fake_store_lie(first->store, KEY_SPACE_DATA);
    fake_store_lie(second->store, KEY_SPACE_SESSION);
    first->host->disk_fails = true;
    second->host->disk_fails = true;
    begin(group);
    for (uint32_t i = 0; i < 100; i++) {
        sim_run(SIM_S);
        bool both = first->host->dying && second->host->dying;
        SIM_CHECK(!both);
    }
    fake_store_lie(first->store, 0);
    fake_store_lie(second->store, 0);
    server_reap(first);
    server_reap(second);
    server_start(first);
    server_start(second);
    wait_clean(group);
    shard_test_close(test);
}

/* Rounds go on through crashes of leaders, moves and writes, and find nothing where nothing is wrong. */
static void scrub_finds_nothing(void)
{
    struct shard_test *test = open_test(KEYS);
    struct group *group = shard_test_group(test, 100);
    shard_test_appenders_start(test, 20 * SIM_MS);
    (void)cluster_join_one(test->cluster, 101);
    for (uint32_t round = 0; round < 4; round++) {
        begin(group);
        sim_run(sim_between(1, 500) * SIM_MS);
        (void)cluster_move(test->cluster, (uint32_t)sim_between(0, SHARD_TEST_SHARDS - 1),
                           sim_between(100, 101));
        struct server *server =
            sim_between(0, 1) == 0 ? group_wait_leader(group) : &group->servers[sim_between(0, 2)];
        server_crash(server);
        sim_run(sim_between(1, 500) * SIM_MS);
        server_start(server);
        wait_clean(group);
    }
    shard_test_appenders_stop(test);
    shard_test_close(test);
}

struct suite_list suite_scrub(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.ScrubStopsOne", .run = scrub_stops_one, .seeds = 3, .searched = true},
        {.name = "sim.ScrubNeverStopsTwo", .run = scrub_never_stops_two, .searched = true},
        {.name = "sim.ScrubFindsNothing",
         .run = scrub_finds_nothing,
         .also_ordered = true,
         .seeds = 3,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
