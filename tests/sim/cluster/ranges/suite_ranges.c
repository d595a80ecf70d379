/* Scenarios that exist only with ordered prefixes. All of them run under churn.h. Thread: one. */
#include "proto/messages/messages.h"
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/bank.h"
#include "sim/cluster/ranges/churn.h"
#include "sim/cluster/ranges/range_checks.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/suites/suite.h"

#include <stdio.h>
#include <string.h>

enum { KEYS = 6, SCANS = 10, ROUNDS = 6, LOOPS = 3 };

static struct shard_test *open_groups(void)
{
    churn_set_mode(CHURN_RANGES);
    struct shard_test *test =
        shard_test_open(&(struct shard_test_options){.keys = KEYS, .snapshots = true});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101, 102}, 3);
    shard_test_put_all(test, 2000);
    return test;
}

/* ---- a failover in each step ---- */

/* No key is ever deleted, so a scan returns each exactly once. */
static void check_scan(struct shard_test *test, bool backward)
{
    const struct skv_scan_options options = {
        .size = sizeof(options), .prefix = "k", .prefix_size = 1, .backward = backward};
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    struct sim_host *former = sim_enter(test->clerk.host);
    SIM_CHECK_EQ(skv_scan_open(test->clerk.client, &options, &scan, why, sizeof(why)), SKV_OK);
    struct buf last = {0};
    for (uint32_t i = 0; i < KEYS; i++) {
        const struct skv_row *row = skv_scan_next(scan, CLERK_TIMEOUT_MS);
        SIM_CHECK_EQ(row->code, SKV_OK);
        int order = bytes_compare(buf_view(&last), bytes_of(row->key, row->key_size));
        SIM_CHECK(i == 0 || (backward ? order > 0 : order < 0));
        buf_clear(&last);
        buf_append(&last, row->key, row->key_size);
    }
    SIM_CHECK_EQ(skv_scan_next(scan, CLERK_TIMEOUT_MS)->code, SKV_NOT_FOUND);
    buf_deinit(&last);
    skv_scan_close(scan);
    sim_leave(former);
}

static void failovers(void)
{
    struct shard_test *test = open_groups();
    struct bank bank;
    struct admin_change change;
    bank_open(&bank, test->cluster, 4000, true);
    shard_test_appenders_start(test, 30 * SIM_MS);
    admin_begin_fence(test->cluster->admin, "new", &change);
    for (enum sometimes step = S_FAILOVER_FENCED; step <= S_FAILOVER_RANGE_DROP; step++) {
        uint64_t before = sim_sometimes_count(step);
        struct server *crashed = range_crash_in_step(test->cluster, step, SETTLE_NS);
        SIM_CHECK_CMP(sim_sometimes_count(step), >, before);
        for (uint32_t i = 0; i < SCANS; i++) {
            check_scan(test, i % 2 == 0);
        }
        server_start(crashed);
    }
    SIM_CHECK(admin_wait(&change, SETTLE_NS));
    SIM_CHECK(cluster_await_prefix(test->cluster, "new"));
    bank_stop(&bank);
    shard_test_appenders_stop(test);
    bank_close(&bank, SETTLE_NS);
    shard_test_close(test);
}

/* ---- lost replies ---- */

static void cut_replies(const struct clerk *clerk, bool cut)
{
    for (uint32_t i = 0; i < clerk->cluster->group_count; i++) {
        const struct group *group = &clerk->cluster->groups[i];
        for (uint32_t j = 0; j < group->server_count; j++) {
            sim_cut(group->servers[j].host, clerk->host, cut);
        }
    }
}

/* On return the key holds "x", and `clerk` does not know that. */
static void append_without_reply(struct shard_test *test, struct clerk *clerk, const char *key,
                                 struct clerk_pending *pending)
{
    cluster_wait_settled(test->cluster, SETTLE_NS);
    churn_pause(test->cluster->churn);
    clerk_put(clerk, key, "");
    cut_replies(clerk, true);
    clerk_begin(clerk, SKV_APPEND, key, "x", pending);
    sim_run(300 * SIM_MS);
    clerk_check(&test->clerk, key, "x");
    /* A cut only delays the reply. The crash discards it. */
    for (uint32_t i = 0; i < test->cluster->group_count; i++) {
        struct server *leader = group_wait_leader(&test->cluster->groups[i]);
        server_crash(leader);
        server_start(leader);
    }
    churn_resume(test->cluster->churn);
}

static void finish(struct clerk_pending *pending)
{
    SIM_CHECK(clerk_wait(pending, SETTLE_NS));
    SIM_CHECK_EQ(pending->result.code, SKV_OK);
    clerk_pending_deinit(pending);
}

static uint32_t shard_of(struct shard_test *test, const char *key)
{
    struct config *config = cluster_query(test->cluster);
    uint32_t shard = shard_map_find(config->map, bytes_of_string(key));
    config_free(config);
    return shard;
}

static void lost_replies(void)
{
    struct shard_test *test = open_groups();
    struct clerk clerk;
    struct clerk_pending append;
    clerk_open(&clerk, test->cluster, NULL);
    for (uint32_t round = 0; round < ROUNDS / 2; round++) {
        append_without_reply(test, &clerk, "k5x", &append);
        uint32_t first = shard_of(test, "k5x");
        do {
            sim_run(500 * SIM_MS);
        } while (shard_of(test, "k5x") == first);
        uint64_t repeated = sim_sometimes_count(S_SESSION_REPEATED);
        cut_replies(&clerk, false);
        finish(&append);
        clerk_check(&test->clerk, "k5x", "x");
        sim_sometimes_add(S_RETRY_AFTER_TRANSFER,
                          sim_sometimes_count(S_SESSION_REPEATED) > repeated);
    }
    SIM_CHECK_CMP(sim_sometimes_count(S_RETRY_AFTER_TRANSFER), >, 0);

    /* A hash shard has executed this append, so the new range shard must not. */
    struct clerk_pending delete;
    struct admin_change change;
    append_without_reply(test, &clerk, "new", &append);
    clerk_begin(&test->clerk, SKV_DELETE, "new", NULL, &delete);
    finish(&delete);
    admin_begin_fence(test->cluster->admin, "new", &change);
    SIM_CHECK(admin_wait(&change, SETTLE_NS));
    SIM_CHECK(cluster_await_prefix(test->cluster, "new"));
    sim_run(500 * SIM_MS);
    cut_replies(&clerk, false);
    finish(&append);
    clerk_check(&test->clerk, "new", "");
    clerk_close(&clerk);
    shard_test_close(test);
}

/* ---- a prefix that is added under load ---- */

/* The first writes race with the fence. If one wins, the prefix stays hashed. */
static void race_with_fence(struct shard_test *test, struct clerk *clerks, const char *prefix)
{
    struct admin_change change;
    struct loop loops[LOOPS];
    (void)cluster_move(test->cluster, shard_of(test, prefix), sim_between(100, 102));
    admin_begin_fence(test->cluster->admin, prefix, &change);
    sim_run(sim_between(0, 200) * SIM_MS);
    for (uint32_t i = 0; i < LOOPS; i++) {
        loop_start(&loops[i], &clerks[i],
                   &(struct loop_options){.number = i,
                                          .key_count = 1,
                                          .only_key = prefix,
                                          .deletes = true,
                                          .cas = true,
                                          .pause_max_ns = 30 * SIM_MS});
    }
    SIM_CHECK(admin_wait(&change, SETTLE_NS));
    if (sim_between(0, 2) == 0) {
        struct server *leader = group_wait_leader(&test->cluster->controllers);
        server_crash(leader);
        server_start(leader);
    }
    sim_sometimes(cluster_await_prefix(test->cluster, prefix) ? S_PREFIX_ADDED : S_PREFIX_REFUSED);
    sim_run(500 * SIM_MS);
    for (uint32_t i = 0; i < LOOPS; i++) {
        loop_stop(&loops[i]);
    }
    loops_wait(loops, LOOPS, SETTLE_NS);
    for (uint32_t i = 0; i < LOOPS; i++) {
        loop_deinit(&loops[i]);
    }
}

static void prefix_under_load(void)
{
    struct shard_test *test = open_groups();
    struct linear_history *history = linear_create();
    struct clerk clerks[LOOPS];
    for (uint32_t i = 0; i < LOOPS; i++) {
        clerk_open(&clerks[i], test->cluster, history);
    }
    uint64_t added = sim_sometimes_count(S_PREFIX_ADDED);
    for (uint32_t round = 0; round < ROUNDS || sim_sometimes_count(S_PREFIX_ADDED) == added;
         round++) {
        char prefix[SIM_NAME_BYTES_MAX];
        (void)snprintf(prefix, sizeof(prefix), "new%u/", round);
        race_with_fence(test, clerks, prefix);
    }
    for (uint32_t i = 0; i < LOOPS; i++) {
        clerk_close(&clerks[i]);
    }
    linear_require(history);
    linear_destroy(history);
    shard_test_close(test);
}

/* ---- a split that waits for an abandoned transaction ---- */

static void ignore_result(void *context, const struct skv_result *result)
{
    (void)context;
    (void)result;
}

struct participant {
    struct kv_machine *machine;
    uint32_t shard;
};

static bool is_prepared(void *context)
{
    const struct participant *participant = context;
    return kv_machine_has_prepared(participant->machine, participant->shard);
}

/* Later configs move the coordinator shard to the waiting group, and no longer name its source. */
static void split_waits(void)
{
    struct shard_test *test = open_groups();
    struct cluster *cluster = test->cluster;
    churn_destroy(cluster->churn);
    cluster->churn = NULL;
    uint32_t range = shard_of(test, "kx");
    uint32_t coordinator = shard_of(test, "hashed");
    (void)cluster_move(cluster, range, 100);
    (void)cluster_move(cluster, coordinator, 101);
    cluster_wait_settled(cluster, SETTLE_NS);

    struct clerk owner;
    clerk_open(&owner, cluster, NULL);
    const struct skv_step steps[] = {{SKV_THEN_PUT, "kx", 2, "v", 1, 0},
                                     {SKV_THEN_PUT, "kz", 2, "v", 1, 0},
                                     {SKV_THEN_PUT, "hashed", 6, "v", 1, 0}};
    struct sim_host *former = sim_enter(owner.host);
    SIM_CHECK_EQ(skv_txn_start(owner.client, steps, 3, sizeof(steps[0]), 1000, ignore_result, NULL),
                 SKV_OK);
    sim_leave(former);
    struct participant participant = {server_machine(group_wait_leader(&cluster->groups[0])),
                                      range};
    SIM_CHECK(sim_run_until(SETTLE_NS, is_prepared, &participant));
    sim_host_pause(owner.host, SETTLE_NS);

    uint64_t waited = sim_sometimes_count(S_RANGE_CONFIG_WAITED);
    uint64_t begun_ns = sim_now_ns();
    cluster_change_range(cluster, (struct range_step){.kind = RANGE_STEP_SPLIT,
                                                      .shard = range,
                                                      .key = bytes_of_string("ky")});
    (void)cluster_move(cluster, coordinator, 100);
    (void)cluster_move(cluster, (coordinator + 1) % SHARD_TEST_SHARDS, 102);
    (void)cluster_move(cluster, (coordinator + 1) % SHARD_TEST_SHARDS, 101);
    clerk_check(&test->clerk, "kz", "");
    SIM_CHECK_CMP(sim_now_ns() - begun_ns, <, SETTLE_NS / 2);
    SIM_CHECK_CMP(sim_sometimes_count(S_RANGE_CONFIG_WAITED), >, waited);
    sim_run(SETTLE_NS);
    clerk_close(&owner);
    shard_test_close(test);
}

struct suite_list suite_ranges(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.RangeFailovers", .run = failovers, .searched = true},
        {.name = "sim.RangeLostReplies", .run = lost_replies, .searched = true},
        {.name = "sim.SplitWaitsForTransaction", .run = split_waits, .searched = true},
        {.name = "sim.PrefixUnderLoad", .run = prefix_under_load, .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
