/* Shards that are copied and handed over while programs write to them, servers die and people change their minds: what
 * must hold of every move, each in a test of its own.
 *
 * The properties, each with its simulated tests (sim.NAME) and then those on real processes:
 *
 *   writes, deletes and sessions survive
 *                         ChangesAcrossHandOvers; fault.J6
 *   a copy resumes after a crash
 *                         CopyGoesOn, JobOutlivesLeaders, SourceRestarts, DestinationCrashes;
 *                         fault.J7, fault.J8
 *   a busy shard arrives  BusyShardArrives, WritersAreSlowedDown,
 *                         WatchedWritersAreSlowedDown, HistoryOutrunsTheLimit; jobs.BusyShardArrives
 *   the source deletes only verified data
 *                         SourceLies; fault.J10.Sums
 *   cancelling leaves the source intact
 *                         JobCancelledAtEveryStep; jobs.CancelledHalfway
 *   a dead destination does not block the shard
 *                         DestinationDiesAtHandOver, JobForADeadGroup;
 *                         jobs.DeadDestinationHoldsUpNobody
 *   a silent replica does not delay the handover
 *                         SilentReplicaHoldsUpNoHandOver
 *   concurrent config changes are safe
 *                         ChangesWhileJobsRun, ShardsAreSwapped, DestinationLeaves, JobIsPaused
 *   the source frees its disk space
 *                         jobs.SourceGetsItsDiskBack
 *   a migration begun by 0.1.0 finishes
 *                         cluster.UpgradeNeverFinalized */
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/suites/job_test.h"
#include "sim/cluster/sometimes.h"
#include "sim/cluster/suites/suite.h"

#include <stdlib.h>
#include <string.h>

static uint64_t rows_at(const struct group *group, uint32_t shard)
{
    const struct server *leader = group_leader(group);
    if (leader == NULL) {
        return 0;
    }
    struct kv_table *table = kv_machine_table(server_machine(leader));
    uint64_t rows = shard < table->shard_count && table->shards[shard].state == SHARD_PULLING
                        ? table->shards[shard].rows
                        : 0;
    kv_table_unref(table);
    return rows;
}

struct rows_wait {
    const struct group *group;
    uint64_t rows;
};

static bool has_rows(void *context)
{
    const struct rows_wait *wait = context;
    return rows_at(wait->group, 0) >= wait->rows;
}

/* ---- a copy goes on where it was ---- */

enum {
    ROWS_BEFORE = 8,
    LIMIT = 2 * SHARD_TEST_LARGE_BYTES, /* a second: so many rows take four */
};

static void crash_leader(struct group *group)
{
    server_crash(group_wait_leader(group));
}

/* What happens while shard 0 is copied. */
enum trouble {
    SOURCE_LEADER,
    DESTINATION_LEADER,
    CONTROLLERS_LEADER,
    BOTH_LEADERS,
    WHOLE_SOURCE,
    WHOLE_DESTINATION,
    BOTH_GROUPS,
    LINK_CUT,
    TROUBLES,
};

static void make_trouble(struct shard_test *test, enum trouble trouble, struct group *source,
                         struct group *destination)
{
    struct group *controllers = &test->cluster->controllers;
    if (trouble == SOURCE_LEADER || trouble == BOTH_LEADERS) {
        crash_leader(source);
    }
    if (trouble == DESTINATION_LEADER || trouble == BOTH_LEADERS) {
        crash_leader(destination);
    }
    if (trouble == CONTROLLERS_LEADER) {
        crash_leader(controllers);
    }
    if (trouble == WHOLE_SOURCE || trouble == BOTH_GROUPS) {
        group_crash(source);
    }
    if (trouble == WHOLE_DESTINATION || trouble == BOTH_GROUPS) {
        group_crash(destination);
    }
    cluster_cut(source, destination, trouble == LINK_CUT);
    sim_run(sim_between(100, 1000) * SIM_MS);
    cluster_cut(source, destination, false);
    group_start(controllers);
    group_start(source);
    group_start(destination);
}

/* Under this limit a copy that began anew would not be as far again by the time that is given. */
static void copy_goes_on(void)
{
    struct shard_test *test = job_test_open();
    uint32_t jobs = 0;
    uint64_t at = 100;
    for (int trouble = 0; trouble < TROUBLES; trouble++) {
        struct group *source = shard_test_group(test, at);
        struct group *destination = shard_test_group(test, at == 100 ? 101 : 100);
        struct rows_wait copied = {destination, ROWS_BEFORE};
        (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, LIMIT);
        (void)cluster_move(test->cluster, 0, destination->id);
        bool there = sim_run_until(SETTLE_NS, has_rows, &copied);
        SIM_CHECK(there);
        make_trouble(test, (enum trouble)trouble, source, destination);
        (void)group_wait_leader(destination);
        there = sim_run_until(1500 * SIM_MS, has_rows, &copied);
        if (!there) {
            SIM_FAIL("after trouble %d the copy has %llu rows, and had %d", trouble,
                     (unsigned long long)rows_at(destination, 0), ROWS_BEFORE);
        }
        (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, 0);
        cluster_wait_settled(test->cluster, SETTLE_NS);
        at = destination->id;
        SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), at);
    }
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* ---- a shard that is never quiet ---- */

static void slow_down(const struct group *group, uint64_t apply_delay_ns)
{
    for (uint32_t i = 0; i < group->server_count; i++) {
        group->servers[i].host->apply_delay_ns = apply_delay_ns;
    }
}

/* All of shard 0 is written anew each second, which is more than the limit lets be copied, and the destination's disks
 * get slow. It takes its time, but it comes forward, so nobody takes the shard from it. */
static void busy_shard_arrives(void)
{
    struct shard_test *test = job_test_open();
    struct group *destination = shard_test_group(test, 101);
    struct owner_wait arrived = {destination, 0};
    uint64_t outrun = sim_sometimes_count(S_MOVE_OUTRUN);
    char *value = mem_alloc(SHARD_TEST_LARGE_BYTES + 1);
    memset(value, 'w', SHARD_TEST_LARGE_BYTES);
    value[SHARD_TEST_LARGE_BYTES] = '\0';
    (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, 5 * SHARD_TEST_LARGE_BYTES);
    (void)cluster_move(test->cluster, 0, 101);
    for (uint32_t i = 0; !job_owner_serves(&arrived); i++) {
        if (rows_at(destination, 0) >= ROWS_BEFORE) {
            slow_down(destination, 2500 * SIM_MS);
        }
        char key[SIM_NAME_BYTES_MAX];
        clerk_key_in_shard(0, SHARD_TEST_SHARDS, 1 + i % SHARD_TEST_LARGE_KEYS, key);
        clerk_put(&test->clerk, key, value);
        sim_run(80 * SIM_MS);
    }
    slow_down(destination, 0);
    free(value);
    SIM_CHECK_CMP(sim_sometimes_count(S_MOVE_OUTRUN), >,
                  outrun); /* and whoever looks is told why */
    shard_test_check_filled(test);
    shard_test_close(test);
}

enum {
    HOT_KEYS = 80,
    HOT_APPLY_MS = 300
}; /* 16 MiB, of which the destination takes one in that time */

/* Shard 0 is written several times as fast as the destination can take it, with no limit. Frozen then, it would be
 * nobody's for five seconds. */
static void move_hot_shard(struct shard_test *test)
{
    struct group *destination = shard_test_group(test, 101);
    struct owner_wait arrived = {destination, 0};
    char *value = mem_calloc(1, SHARD_TEST_LARGE_BYTES + 1);
    memset(value, 'w', SHARD_TEST_LARGE_BYTES);
    uint64_t longest_ns = 0;
    for (uint32_t i = 0; !job_owner_serves(&arrived); i++) {
        if (i == HOT_KEYS) {
            (void)cluster_move(test->cluster, 0, 101);
            job_wait(destination, STEP_WHOLE);
            slow_down(destination, HOT_APPLY_MS * SIM_MS);
        }
        char key[SIM_NAME_BYTES_MAX];
        clerk_key_in_shard(0, SHARD_TEST_SHARDS, 1 + i % HOT_KEYS, key);
        uint64_t begun_ns = sim_now_ns();
        clerk_put(&test->clerk, key, value);
        longest_ns = sim_now_ns() - begun_ns > longest_ns ? sim_now_ns() - begun_ns : longest_ns;
        sim_run(25 * SIM_MS);
    }
    slow_down(destination, 0);
    free(value);
    /* The hand-over itself is four entries there: changes, sessions, Install, and this put. */
    SIM_CHECK_CMP(longest_ns / SIM_MS, <, 8 * HOT_APPLY_MS);
    shard_test_check_filled(test);
    shard_test_close(test);
}

static void writers_are_slowed_down(void)
{
    move_hot_shard(job_test_open());
}

/* The source keeps a history for some time after a watch, and the destination must copy that too. */
static void watched_writers_are_slowed_down(void)
{
    struct shard_test *test = job_test_open();
    char key[SIM_NAME_BYTES_MAX];
    clerk_key_in_shard(0, SHARD_TEST_SHARDS, 0, key);
    const struct skv_watch_options options = {
        .size = sizeof(options), .key = key, .key_size = strlen(key)};
    struct skv_watch *watch = NULL;
    struct sim_host *former = sim_enter(test->clerk.host);
    SIM_CHECK_EQ(skv_watch_open(test->clerk.client, &options, 30000, &watch, NULL, 0), SKV_OK);
    skv_watch_close(watch);
    sim_leave(former);
    sim_world()->limit_ns += 120 * SIM_S; /* the destination needs 20 s for a full history */
    move_hot_shard(test);
}

/* ---- who confirms the totals ---- */

enum { BEHIND_MS = 40, SILENT_S = 30 };

/* Of the source's followers one is silent, as is one that has all of the shard still to count, and the other has not
 * frozen it yet when it is asked. Programs wait for that one, not for the silent one. */
static void silent_replica_holds_up_no_hand_over(void)
{
    struct shard_test *test = job_test_open();
    struct group *source = shard_test_group(test, 100);
    struct owner_wait arrived = {shard_test_group(test, 101), 0};
    uint32_t leader = (uint32_t)(group_wait_leader(source) - source->servers);
    struct sim_host *behind = source->servers[(leader + 1) % source->server_count].host;
    char key[SIM_NAME_BYTES_MAX];
    clerk_key_in_shard(0, SHARD_TEST_SHARDS, 1 + SHARD_TEST_LARGE_KEYS, key);
    clerk_put(&test->clerk, key, "the client knows who leads");
    (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, LIMIT);
    (void)cluster_move(test->cluster, 0, 101);
    bool there =
        sim_run_until(SETTLE_NS, has_rows, &(struct rows_wait){arrived.group, ROWS_BEFORE});
    SIM_CHECK(there);
    sim_host_pause(source->servers[(leader + 2) % source->server_count].host, SILENT_S * SIM_S);
    behind->apply_delay_ns = BEHIND_MS * SIM_MS;
    (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, 0);
    uint64_t longest_ns = 0;
    while (!job_owner_serves(&arrived)) {
        uint64_t begun_ns = sim_now_ns();
        clerk_put(&test->clerk, key, "small");
        longest_ns = sim_now_ns() - begun_ns > longest_ns ? sim_now_ns() - begun_ns : longest_ns;
        sim_run(2 * BEHIND_MS * SIM_MS);
    }
    behind->apply_delay_ns = 0;
    SIM_CHECK_CMP(longest_ns / SIM_MS, <, 1000);
    sim_run(SILENT_S * SIM_S);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* ---- nothing is lost, doubled or back ---- */

/* Clients put, append, delete and compare-and-set on two keys of shard 0 all the time, while it goes back and forth and
 * answers get lost: whatever they send again runs once. */
static void changes_across_hand_overs(void)
{
    enum { CLIENTS = 6, ROUNDS = 12 };
    struct shard_test *test = job_test_open();
    struct linear_history *history = linear_create();
    struct clerk clerks[CLIENTS];
    struct loop loops[CLIENTS];
    char keys[2][SIM_NAME_BYTES_MAX];
    for (uint32_t i = 0; i < CLIENTS; i++) {
        clerk_key_in_shard(0, SHARD_TEST_SHARDS, 100 + i % 2, keys[i % 2]);
        clerk_open(&clerks[i], test->cluster, history);
        loop_start(&loops[i], &clerks[i],
                   &(struct loop_options){.number = i,
                                          .key_count = 1,
                                          .only_key = keys[i % 2],
                                          .deletes = true,
                                          .cas = true,
                                          .pause_max_ns = 20 * SIM_MS});
    }
    for (uint32_t round = 0; round < ROUNDS; round++) {
        sim_world()->net = round % 2 == 0 ? sim_net_unreliable() : sim_net_reliable();
        (void)cluster_move(test->cluster, 0, round % 2 == 0 ? 101 : 100);
        cluster_wait_settled(test->cluster, SETTLE_NS);
    }
    for (uint32_t i = 0; i < CLIENTS; i++) {
        loop_stop(&loops[i]);
    }
    loops_wait(loops, CLIENTS, SETTLE_NS);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        loop_deinit(&loops[i]);
        clerk_close(&clerks[i]);
    }
    linear_require(history);
    linear_destroy(history);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* ---- people change their minds ---- */

/* Group 100 gives shard 0 to group 101 and gets another one from it, while both are written to and a leader dies. */
static void shards_are_swapped(void)
{
    struct shard_test *test = job_test_open();
    uint32_t jobs = 0;
    (void)cluster_move(test->cluster, 2, 101);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_appenders_start(test, 10 * SIM_MS);
    for (uint32_t round = 0; round < 4; round++) {
        uint64_t to = round % 2 == 0 ? 101 : 100;
        (void)cluster_move(test->cluster, 0, to);
        (void)cluster_move(test->cluster, 2, 201 - to);
        struct server *hurt = group_wait_leader(shard_test_group(test, round < 2 ? 100 : 101));
        server_crash(hurt);
        sim_run(sim_between(0, 1000) * SIM_MS);
        server_start(hurt);
        cluster_wait_settled(test->cluster, SETTLE_NS);
        SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), to);
        SIM_CHECK_EQ(job_newest_owner(test, 2, &jobs), 201 - to);
        shard_test_churn(test);
    }
    shard_test_appenders_stop(test);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* The group that half of shard 0 has been copied to leaves: others get the shard, and nothing of it stays there. */
static void destination_leaves(void)
{
    struct shard_test *test = job_test_open();
    struct group *destination = shard_test_group(test, 101);
    struct rows_wait copied = {destination, 4};
    uint32_t jobs = 0;
    (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, LIMIT);
    (void)cluster_move(test->cluster, 0, 101);
    bool there = sim_run_until(SETTLE_NS, has_rows, &copied);
    SIM_CHECK(there);
    (void)cluster_leave_one(test->cluster, 101);
    (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, 0);
    shard_test_put(test, 0, "written while its destination leaves");
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK(job_newest_owner(test, 0, &jobs) != 101);
    SIM_CHECK_EQ(jobs, 0);
    job_wait(destination, STEP_GONE);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* Jobs are paused and go on, groups leave and come back, while others are under way and every key is appended to. */
static void changes_while_jobs_run(void)
{
    struct shard_test *test = job_test_open();
    struct cluster *cluster = test->cluster;
    uint32_t jobs = 0;
    shard_test_appenders_start(test, 10 * SIM_MS);
    for (uint32_t round = 0; round < 4; round++) {
        (void)cluster_change_jobs(cluster, MSG_JOB_LIMIT, LIMIT);
        (void)cluster_move(cluster, 0, round % 2 == 0 ? 101 : 100);
        sim_run(sim_between(0, 1500) * SIM_MS);
        (void)cluster_change_jobs(cluster, MSG_JOB_PAUSE, 0);
        (void)cluster_leave_one(cluster, 102);
        sim_run(sim_between(0, 500) * SIM_MS);
        (void)cluster_change_jobs(cluster, MSG_JOB_RESUME, 0);
        sim_run(sim_between(0, 500) * SIM_MS);
        (void)cluster_join_one(cluster, 102);
        (void)cluster_change_jobs(cluster, MSG_JOB_LIMIT, 0);
        cluster_wait_settled(cluster, SETTLE_NS);
        (void)job_newest_owner(test, 0, &jobs);
        SIM_CHECK(jobs == 0 || cluster->churn != NULL); /* which has resumed its moves */
        shard_test_churn(test);
    }
    shard_test_appenders_stop(test);
    shard_test_check_filled(test);
    shard_test_close(test);
}

struct suite_list suite_hand_over(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.CopyGoesOn", .run = copy_goes_on},
        {.name = "sim.BusyShardArrives", .run = busy_shard_arrives},
        {.name = "sim.WritersAreSlowedDown", .run = writers_are_slowed_down},
        {.name = "sim.WatchedWritersAreSlowedDown", .run = watched_writers_are_slowed_down},
        {.name = "sim.SilentReplicaHoldsUpNoHandOver", .run = silent_replica_holds_up_no_hand_over},
        {.name = "sim.ChangesAcrossHandOvers", .run = changes_across_hand_overs},
        {.name = "sim.ShardsAreSwapped", .run = shards_are_swapped, .also_ordered = true},
        {.name = "sim.DestinationLeaves", .run = destination_leaves},
        {.name = "sim.ChangesWhileJobsRun", .run = changes_while_jobs_run, .also_ordered = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
