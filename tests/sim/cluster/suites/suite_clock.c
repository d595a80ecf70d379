/* The clock that TTLs are measured by, through restarts, leader changes and migrations. Thread: one. */
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/suites/job_test.h"
#include "sim/cluster/suites/kv_test.h"
#include "sim/cluster/suites/suite.h"

#include "raft/runtime/node.h"

#include <string.h>

enum { LONG_TTL_MS = 3600 * 1000, LATE_MS_MAX = 1000, ROUNDS = 20 };

static int64_t ttl_of(struct clerk *clerk, const char *key)
{
    struct skv_result result;
    struct sim_host *former = sim_enter(clerk->host);
    int code = skv_ttl(clerk->client, key, strlen(key), clerk->timeout_ms, &result);
    sim_leave(former);
    SIM_CHECK_EQ(code, SKV_OK);
    int64_t ttl_ms = skv_result_ttl_ms(&result);
    skv_result_free(&result);
    return ttl_ms;
}

/* A key with a TTL of LONG_TTL_MS, and when its put began and ended. */
struct timed_key {
    const char *name;
    uint64_t called_ns;
    uint64_t answered_ns;
};

static struct timed_key put_timed(struct clerk *clerk, const char *name)
{
    struct timed_key key = {.name = name, .called_ns = sim_now_ns()};
    clerk_put_ttl(clerk, name, "v", LONG_TTL_MS);
    key.answered_ns = sim_now_ns();
    return key;
}

/* The key will not expire early, and at most `late_ms` late. */
static void check_timed(struct clerk *clerk, const struct timed_key *key, uint64_t late_ms)
{
    uint64_t passed_ms_min = (sim_now_ns() - key->answered_ns) / SIM_MS;
    uint64_t used_ms = (uint64_t)(LONG_TTL_MS - ttl_of(clerk, key->name));
    uint64_t passed_ms_max = (sim_now_ns() - key->called_ns) / SIM_MS + 1;
    SIM_CHECK_CMP(used_ms, <=, passed_ms_max);
    SIM_CHECK_CMP(used_ms + late_ms, >=, passed_ms_min);
}

/* ---- restarts ---- */

static void ttl_through_rolling_restarts(void)
{
    struct cluster *cluster = kv_cluster(3, false, sim_between(0, 1) == 0);
    sim_world()->limit_ns += ROUNDS * 70 * SIM_S;
    struct group *group = &cluster->groups[0];
    struct clerk clerk;
    clerk_open(&clerk, cluster, NULL);
    struct timed_key key = put_timed(&clerk, "k");
    for (uint32_t round = 0; round < ROUNDS; round++) {
        sim_run(sim_between(1000, 60000) * SIM_MS);
        struct server *leader = group_wait_leader(group);
        for (uint32_t i = 0; i < group->server_count; i++) {
            if (&group->servers[i] != leader) {
                server_crash(&group->servers[i]);
                sim_run(sim_between(0, 1000) * SIM_MS);
                server_start(&group->servers[i]);
                sim_run(500 * SIM_MS);
            }
        }
        server_stop(leader);
        server_start(leader);
    }
    check_timed(&clerk, &key, LATE_MS_MAX);
    clerk_close(&clerk);
    cluster_destroy(cluster);
}

/* No replica stays up to remember the time. Only the time with a leader has to count. */
static void restart_group(uint32_t replicas)
{
    struct cluster *cluster = kv_cluster(replicas, false, false);
    sim_world()->limit_ns += ROUNDS * 10 * SIM_S;
    struct group *group = &cluster->groups[0];
    struct clerk clerk;
    clerk_open(&clerk, cluster, NULL);
    struct timed_key key = put_timed(&clerk, "k");
    uint64_t leaderless_ns = 0;
    for (uint32_t round = 0; round < ROUNDS; round++) {
        sim_run(sim_between(500, 8000) * SIM_MS);
        uint64_t crashed_ns = sim_now_ns();
        group_crash(group);
        group_start(group);
        (void)group_wait_leader(group);
        leaderless_ns += sim_now_ns() - crashed_ns;
    }
    check_timed(&clerk, &key, LATE_MS_MAX + leaderless_ns / SIM_MS);
    clerk_close(&clerk);
    cluster_destroy(cluster);
}

static void ttl_through_group_restarts(void)
{
    restart_group(3);
}

static void ttl_through_restarts_of_one_replica(void)
{
    restart_group(1);
}

/* Entries that the group writes in ten seconds without clients. */
static uint64_t idle_entries(struct group *group)
{
    struct node_status before;
    struct node_status after;
    node_status(server_node(group_wait_leader(group)), &before);
    sim_run(10 * SIM_S);
    node_status(server_node(group_wait_leader(group)), &after);
    return after.raft.last.index - before.raft.last.index;
}

static void ticks_stop_with_the_last_ttl(void)
{
    struct cluster *cluster = kv_cluster(3, false, false);
    struct group *group = &cluster->groups[0];
    struct clerk clerk;
    clerk_open(&clerk, cluster, NULL);
    clerk_put(&clerk, "plain", "v");
    sim_run(60 * SIM_S);
    SIM_CHECK_EQ(idle_entries(group), 0);
    clerk_put_ttl(&clerk, "overwritten", "v", LONG_TTL_MS);
    clerk_put_ttl(&clerk, "deleted", "v", LONG_TTL_MS);
    uint64_t ticks = idle_entries(group);
    SIM_CHECK_CMP(ticks, >=, 15);
    SIM_CHECK_CMP(ticks, <=, 25);
    clerk_put(&clerk, "overwritten", "w");
    struct clerk_pending pending;
    clerk_begin(&clerk, SKV_DELETE, "deleted", "", &pending);
    SIM_CHECK(clerk_wait(&pending, SETTLE_NS));
    clerk_pending_deinit(&pending);
    sim_run(3 * SIM_S);
    SIM_CHECK_EQ(idle_entries(group), 0);
    clerk_check(&clerk, "overwritten", "w");
    clerk_close(&clerk);
    cluster_destroy(cluster);
}

/* ---- migrations ---- */

static void move_and_wait(struct shard_test *test, uint32_t shard, uint64_t id)
{
    (void)cluster_move(test->cluster, shard, id);
    struct owner_wait wait = {.group = shard_test_group(test, id), .shard = shard};
    bool serves = sim_run_until(SETTLE_NS, job_owner_serves, &wait);
    SIM_CHECK(serves);
}

/* Group 101 was down for a minute, so its log time is a minute behind that of groups 100 and 102. */
static struct shard_test *open_with_a_younger_group(void)
{
    struct shard_test *test = shard_test_open(&(struct shard_test_options){0});
    sim_world()->limit_ns += 60 * SIM_S;
    group_crash(shard_test_group(test, 101));
    sim_run(60 * SIM_S);
    group_start(shard_test_group(test, 101));
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101, 102}, 3);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    return test;
}

/* A shard without an owner stays frozen at its last group, which still has a leader. */
static void ttl_runs_while_frozen(void)
{
    struct shard_test *test = open_with_a_younger_group();
    struct timed_key key = put_timed(&test->clerk, "k");
    (void)cluster_leave(test->cluster, (const uint64_t[]){100, 101, 102}, 3);
    for (uint32_t round = 0; round < 6; round++) {
        uint64_t id = 100 + sim_between(0, 2);
        sim_run(5 * SIM_S);
        (void)cluster_join_one(test->cluster, id);
        cluster_wait_settled(test->cluster, SETTLE_NS);
        check_timed(&test->clerk, &key, LATE_MS_MAX);
        (void)cluster_leave_one(test->cluster, id);
    }
    (void)cluster_join_one(test->cluster, 100);
    shard_test_close(test);
}

struct txn_answer {
    bool ended;
    int code;
};

static void take_answer(void *context, const struct skv_result *result)
{
    *(struct txn_answer *)context = (struct txn_answer){.ended = true, .code = result->code};
}

static bool has_answer(void *context)
{
    return ((const struct txn_answer *)context)->ended;
}

static void start_txn(struct clerk *clerk, const struct skv_step *steps, size_t count,
                      struct txn_answer *answer)
{
    *answer = (struct txn_answer){0};
    struct sim_host *former = sim_enter(clerk->host);
    int code = skv_txn_start(clerk->client, steps, count, sizeof(steps[0]), clerk->timeout_ms,
                             take_answer, answer);
    sim_leave(former);
    SIM_CHECK_EQ(code, SKV_OK);
}

static void finish_txn(struct txn_answer *answer)
{
    bool ended = sim_run_until(SETTLE_NS, has_answer, answer);
    SIM_CHECK(ended);
    SIM_CHECK_EQ(answer->code, SKV_OK);
}

/* Group 102 has the coordinator shard. While it is cut off, transactions stay prepared. */
static void cut_coordinator(struct shard_test *test, bool cut)
{
    const struct group *home = shard_test_group(test, 102);
    for (uint32_t i = 0; i < home->server_count; i++) {
        sim_cut_both(test->clerk.host, home->servers[i].host, cut);
    }
    cluster_cut(home, shard_test_group(test, 100), cut);
    cluster_cut(home, shard_test_group(test, 101), cut);
}

static bool has_all_rows(void *context)
{
    const struct server *leader = group_leader(context);
    if (leader == NULL) {
        return false;
    }
    struct kv_table *table = kv_machine_table(server_machine(leader));
    bool complete = table->shards[1].state == SHARD_PULLING && table->shards[1].complete;
    kv_table_unref(table);
    return complete;
}

/* The destination's leader crashes after the last chunk, so another one installs the shard. */
static void move_with_failover(struct shard_test *test, uint32_t shard, uint64_t id)
{
    struct owner_wait wait = {.group = shard_test_group(test, id), .shard = shard};
    (void)cluster_move(test->cluster, shard, id);
    SIM_CHECK(sim_run_until(SETTLE_NS, has_all_rows, shard_test_group(test, id)));
    struct server *leader = group_leader(wait.group);
    server_crash(leader);
    server_start(leader);
    SIM_CHECK(sim_run_until(SETTLE_NS, job_owner_serves, &wait));
}

typedef void (*move_fn)(struct shard_test *test, uint32_t shard, uint64_t id);

/* Shard 1 starts at group `from`, and changes sides `moves` times while the transaction is prepared there. */
static void migrate_prepared(struct shard_test *test, uint64_t from, uint32_t moves, move_fn move)
{
    char home[SIM_NAME_BYTES_MAX];
    char lease[SIM_NAME_BYTES_MAX];
    clerk_key_in_shard(0, SHARD_TEST_SHARDS, 0, home);
    clerk_key_in_shard(1, SHARD_TEST_SHARDS, 0, lease);
    move_and_wait(test, 1, from);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    const struct skv_step steps[] = {
        {SKV_THEN_PUT_TTL, lease, strlen(lease), "put;", 4, 3000},
        {SKV_THEN_APPEND, lease, strlen(lease), "appended;", 9, 0},
        {SKV_THEN_PUT, home, strlen(home), "1", 1, 0},
    };
    const struct skv_step first[] = {steps[2], {SKV_THEN_DELETE, lease, strlen(lease), NULL, 0, 0}};
    struct txn_answer answer;
    start_txn(&test->clerk, first, 2, &answer); /* the client learns the coordinator's epoch */
    finish_txn(&answer);
    cut_coordinator(test, true);
    start_txn(&test->clerk, steps, 3, &answer);
    sim_run(100 * SIM_MS);
    for (uint32_t i = 1; i <= moves; i++) {
        move(test, 1, from ^ (i % 2));
    }
    SIM_CHECK(!answer.ended);
    cut_coordinator(test, false);
    finish_txn(&answer);
    clerk_check(&test->clerk, lease, "put;appended;");
    SIM_CHECK(ttl_of(&test->clerk, lease) > 0);
    sim_run(4 * SIM_S);
    clerk_check(&test->clerk, lease, "");
}

static void prepared_transaction_migrates(void)
{
    struct shard_test *test = open_with_a_younger_group();
    char other[SIM_NAME_BYTES_MAX];
    clerk_key_in_shard(1, SHARD_TEST_SHARDS, 1, other);
    move_and_wait(test, 0, 102);
    for (uint32_t i = 0; i < 4; i++) {
        migrate_prepared(test, 100 + i % 2, 1 + i / 2, move_and_wait);
    }
    struct timed_key key = put_timed(&test->clerk, other); /* now the shard has an expiring key */
    for (uint32_t i = 0; i < 4; i++) {
        migrate_prepared(test, 100 + i % 2, 1 + i / 2, move_and_wait);
    }
    check_timed(&test->clerk, &key, LATE_MS_MAX);
    shard_test_close(test);
}

static void prepared_transaction_outlives_failover(void)
{
    struct shard_test *test = open_with_a_younger_group();
    move_and_wait(test, 0, 102);
    migrate_prepared(test, 100, 1, move_with_failover);
    shard_test_close(test);
}

struct suite_list suite_clock(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.TtlThroughRollingRestarts", .run = ttl_through_rolling_restarts},
        {.name = "sim.TtlThroughGroupRestarts", .run = ttl_through_group_restarts},
        {.name = "sim.TtlThroughRestartsOfOneReplica", .run = ttl_through_restarts_of_one_replica},
        {.name = "sim.TicksStopWithTheLastTtl", .run = ticks_stop_with_the_last_ttl},
        {.name = "sim.TtlRunsWhileFrozen", .run = ttl_runs_while_frozen},
        {.name = "sim.PreparedTransactionMigrates", .run = prepared_transaction_migrates},
        {.name = "sim.PreparedTransactionOutlivesFailover",
         .run = prepared_transaction_outlives_failover},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
