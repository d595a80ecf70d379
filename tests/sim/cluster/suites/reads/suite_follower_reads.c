/* Follower reads and stale reads in whole clusters. Thread: one. */
#include "sim/cluster/sometimes.h"
#include "sim/cluster/suites/kv_test.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/suites/suite.h"

#include <string.h>

enum { CLIENTS = 6, FAULTS = 10, STALENESS_MS = 1000, TTL_MS = 2000 };

static uint64_t follower_reads(void)
{
    return sim_metric("shardkv_follower_read_total");
}

static void open_reader(struct clerk *clerk, struct cluster *cluster,
                        struct linear_history *history)
{
    clerk_open(clerk, cluster, history);
    SIM_CHECK_EQ(skv_set_read_policy(clerk->client, SKV_READ_FOLLOWERS), SKV_OK);
}

/* ---- random faults ---- */

static void disturb(struct cluster *cluster)
{
    struct group *group = &cluster->groups[sim_between(0, 1)];
    struct server *server = &group->servers[sim_between(0, group->server_count - 1)];
    uint64_t duration_ns = sim_between(50, 1200) * SIM_MS;
    switch (sim_between(0, 4)) {
    case 0:
        (void)cluster_move(cluster, (uint32_t)sim_between(0, KV_SHARDS - 1), group->id);
        break;
    case 1:
        server_crash(server);
        sim_run(duration_ns);
        server_start(server);
        break;
    case 2:
        group_partition(group, (uint32_t)sim_between(1, (1U << group->server_count) - 2));
        sim_run(duration_ns);
        group_heal(group);
        break;
    case 3:
        server->host->disk_stalled_until_ns = sim_now_ns() + duration_ns;
        break;
    default:
        sim_host_pause(server->host, duration_ns);
        sim_run(duration_ns);
        break;
    }
}

static void linearizable(void)
{
    struct cluster *cluster =
        cluster_create(&(struct cluster_options){.controllers = 1,
                                                 .groups = 2,
                                                 .replicas = sim_world()->seed % 4 < 2 ? 3 : 5,
                                                 .shards = KV_SHARDS,
                                                 .flush_log_bytes = SHARD_TEST_FLUSH_BYTES,
                                                 .lease_reads = sim_world()->seed % 2 == 0,
                                                 .joined = true});
    (void)cluster_join_one(cluster, cluster->groups[1].id);
    sim_world()->net.delay_max_ns = 6 * SIM_MS;
    sim_world()->net.duplicate_permille = 200;
    struct linear_history *history = linear_create();
    struct clerk clerks[CLIENTS];
    struct loop loops[CLIENTS];
    uint64_t before = follower_reads();
    for (uint32_t i = 0; i < CLIENTS; i++) {
        open_reader(&clerks[i], cluster, history);
        const struct loop_options options = {
            .number = i, .key_count = 3, .gets_only = i % 2 == 0, .pause_max_ns = 4 * SIM_MS};
        loop_start(&loops[i], &clerks[i], &options);
    }
    for (uint32_t i = 0; i < FAULTS; i++) {
        sim_run(sim_between(500, 1200) * SIM_MS);
        disturb(cluster);
    }
    for (uint32_t i = 0; i < CLIENTS; i++) {
        loop_stop(&loops[i]);
    }
    loops_wait(loops, CLIENTS, SETTLE_NS);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        loop_deinit(&loops[i]);
        clerk_close(&clerks[i]);
    }
    SIM_CHECK_CMP(follower_reads() - before, >, 300);
    linear_require(history);
    linear_destroy(history);
    cluster_destroy(cluster);
}

/* ---- one group, in which "k" is "old" ---- */

struct fixture {
    struct cluster *cluster;
    struct clerk reader, writer;
    struct server *leader, *follower, *other;
};

static void fixture_open(struct fixture *fixture)
{
    fixture->cluster = kv_cluster(3, false, false);
    struct group *group = &fixture->cluster->groups[0];
    clerk_open(&fixture->writer, fixture->cluster, NULL);
    open_reader(&fixture->reader, fixture->cluster, NULL);
    clerk_put(&fixture->writer, "k", "old");
    clerk_put(&fixture->reader, "k", "old"); /* both clients know the leader now */
    fixture->leader = group_wait_leader(group);
    fixture->follower = &group->servers[fixture->leader->replica_id % 3];
    fixture->other = &group->servers[fixture->follower->replica_id % 3];
}

static void fixture_close(struct fixture *fixture)
{
    sim_heal();
    clerk_close(&fixture->reader);
    clerk_close(&fixture->writer);
    cluster_destroy(fixture->cluster);
}

/* Returns the skv_code. A value that is found must be `expected`. */
static int get_stale(struct clerk *clerk, const char *expected)
{
    struct skv_result result;
    struct sim_host *former = sim_enter(clerk->host);
    int code = skv_get_stale(clerk->client, "k", 1, STALENESS_MS, 300, &result);
    sim_leave(former);
    SIM_CHECK(code != SKV_OK ||
              bytes_equal(bytes_of(result.value, result.value_size), bytes_of_string(expected)));
    skv_result_free(&result);
    return code;
}

static void faulty_followers(void)
{
    struct fixture fixture;
    fixture_open(&fixture);
    sim_cut_both(fixture.follower->host, fixture.leader->host, true);
    sim_cut_both(fixture.reader.host, fixture.other->host, true);
    clerk_put(&fixture.writer, "k", "new");
    uint32_t slow_count = 0;
    for (uint32_t i = 0; i < 300; i++) {
        uint64_t start_ns = sim_now_ns();
        clerk_check(&fixture.reader, "k", "new");
        SIM_CHECK_CMP(sim_now_ns() - start_ns, <, 100 * SIM_MS);
        slow_count += sim_now_ns() - start_ns >= 50 * SIM_MS;
        sim_run(10 * SIM_MS);
    }
    SIM_CHECK(slow_count > 0 && slow_count < 10);
    sim_heal();
    sim_run(20 * SIM_S);
    uint64_t before = follower_reads();
    for (uint32_t i = 0; i < 20; i++) {
        clerk_check(&fixture.reader, "k", "new");
    }
    SIM_CHECK_EQ(follower_reads() - before, 20);
    fixture_close(&fixture);
}

/* The reader can reach only `replica`, which is then cut off from its group. */
static void check_bound(struct fixture *fixture, struct server *replica)
{
    struct group *group = &fixture->cluster->groups[0];
    for (uint32_t i = 0; i < group->server_count; i++) {
        sim_cut_both(fixture->reader.host, group->servers[i].host, &group->servers[i] != replica);
    }
    for (uint32_t i = 0; i < 8; i++) {
        (void)get_stale(&fixture->reader, "old"); /* the client tries each replica */
    }
    group_partition(group, 1U << (replica->replica_id - 1));
    SIM_CHECK_EQ(get_stale(&fixture->reader, "old"), SKV_OK);
    clerk_put(&fixture->writer, "k", "new");
    sim_run(STALENESS_MS * SIM_MS);
    for (uint32_t i = 0; i < 8; i++) {
        SIM_CHECK(get_stale(&fixture->reader, "new") != SKV_NOT_FOUND);
    }
}

static void staleness_is_bounded(void)
{
    struct fixture fixture;
    fixture_open(&fixture);
    check_bound(&fixture, sim_world()->seed % 2 == 0 ? fixture.leader : fixture.follower);
    fixture_close(&fixture);
}

/* The followers do not learn from the log that the key has expired. */
static void expired_key_stays_gone(void)
{
    struct fixture fixture;
    fixture_open(&fixture);
    clerk_put_ttl(&fixture.writer, "k", "brief", TTL_MS);
    uint64_t expiry_ns = sim_now_ns() + (TTL_MS + 1) * SIM_MS;
    uint64_t before = follower_reads();
    sim_run((TTL_MS - 200) * SIM_MS);
    clerk_check(&fixture.reader, "k", "brief");
    clerk_check(&fixture.reader, "k", "brief");
    SIM_CHECK_EQ(follower_reads() - before, 2);
    sim_cut_both(fixture.follower->host, fixture.leader->host, true);
    sim_run(expiry_ns - sim_now_ns());
    clerk_check(&fixture.writer, "k", "");
    for (uint32_t i = 0; i < 8; i++) {
        SIM_CHECK_EQ(get_stale(&fixture.reader, "brief"), SKV_NOT_FOUND);
        clerk_check(&fixture.reader, "k", "");
    }
    fixture_close(&fixture);
}

/* Returns how many gets in a thousand the followers serve. */
static uint64_t follower_permille(void)
{
    sim_run(5 * SIM_S);
    uint64_t reads = follower_reads();
    uint64_t operations = sim_world()->counters.operations;
    sim_run(4 * SIM_S);
    return 1000 * (follower_reads() - reads) / (sim_world()->counters.operations - operations);
}

static void auto_follows_the_bottleneck(void)
{
    struct fixture fixture;
    struct loop loops[32];
    const uint32_t count = sizeof(loops) / sizeof(loops[0]);
    fixture_open(&fixture);
    for (uint32_t i = 0; i < count; i++) {
        loop_start(&loops[i], &fixture.writer,
                   &(struct loop_options){.number = i, .key_count = 3, .gets_only = true});
    }
    fixture.leader->host->apply_delay_ns = 10 * SIM_MS;
    SIM_CHECK_CMP(follower_permille(), >, 500);
    fixture.leader->host->apply_delay_ns = 0;
    fixture.follower->host->apply_delay_ns = 10 * SIM_MS;
    fixture.other->host->apply_delay_ns = 10 * SIM_MS;
    uint64_t sample = follower_permille();
    SIM_CHECK(sample > 0 && sample < 50);
    for (uint32_t i = 0; i < count; i++) {
        loop_stop(&loops[i]);
    }
    loops_wait(loops, count, SETTLE_NS);
    for (uint32_t i = 0; i < count; i++) {
        loop_deinit(&loops[i]);
    }
    fixture_close(&fixture);
}

struct suite_list suite_follower_reads(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.FollowerReads",
         .run = linearizable,
         .also_ordered = true,
         .seeds = 4,
         .searched = true},
        {.name = "sim.FollowerReadsFallBack", .run = faulty_followers},
        {.name = "sim.FollowerReadsOfExpiredKey", .run = expired_key_stays_gone},
        {.name = "sim.FollowerReadsWhenLeaderIsSlow", .run = auto_follows_the_bottleneck},
        {.name = "sim.StalenessIsBounded", .run = staleness_is_bounded, .seeds = 2},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
