/* Request IDs in whole clusters: attempts from different clients race with each other, with
 * failovers and with migrations. Thread: one. */
#include "client/embedded.h"
#include "proto/transaction.h"
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/suites/job_test.h"
#include "sim/cluster/suites/suite.h"

#include <stdlib.h>
#include <string.h>

enum {
    KEYS = 3, /* key i is in shard i, so key 0 is in the coordinator shard */
    CLIENTS = 3,
    ROUNDS = 12,
    BACKLOG = 3000,
};

struct attempt {
    bool ended;
    struct skv_result result;
};

static void attempt_done(void *context, const struct skv_result *result)
{
    *(struct attempt *)context = (struct attempt){.ended = true, .result = *result};
}

static bool attempt_ended(void *context)
{
    return ((struct attempt *)context)->ended;
}

static void start(struct clerk *clerk, uint32_t id, const struct txn_step *steps, uint32_t count,
                  struct attempt *attempt)
{
    struct buf packed = {0};
    txn_put(&packed, steps, count);
    const struct skv_command command = {.op = SKV_TXN,
                                        .key = steps[0].key.data,
                                        .key_size = steps[0].key.size,
                                        .value = packed.data,
                                        .value_size = packed.size,
                                        .timeout_ms = clerk->timeout_ms};
    attempt->ended = false;
    struct sim_host *former = sim_enter(clerk->host);
    int error = client_start_once(clerk->client, &command,
                                  request_id_of(BYTES_EMPTY, bytes_of_string("id"), id), 0,
                                  attempt_done, attempt);
    sim_leave(former);
    SIM_CHECK_EQ(error, 0);
    buf_deinit(&packed);
}

static struct skv_result finish(struct attempt *attempt)
{
    bool ended = sim_run_until(2 * SETTLE_NS, attempt_ended, attempt);
    SIM_CHECK(ended);
    return attempt->result;
}

static struct skv_result run(struct clerk *clerk, uint32_t id, const struct txn_step *steps,
                             uint32_t count)
{
    struct attempt attempt;
    start(clerk, id, steps, count, &attempt);
    return finish(&attempt);
}

static struct txn_step step_of(enum txn_step_kind kind, const char *key, const char *value)
{
    return (struct txn_step){
        .kind = kind, .key = bytes_of_string(key), .value = bytes_of_string(value)};
}

static struct shard_test *open_groups(char keys[KEYS][SIM_NAME_BYTES_MAX])
{
    struct shard_test *test = shard_test_open(&(struct shard_test_options){.snapshots = true});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101}, 2);
    (void)cluster_move(test->cluster, 0, 100);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    for (uint32_t i = 0; i < KEYS; i++) {
        clerk_key_in_shard(i, SHARD_TEST_SHARDS, 0, keys[i]);
        clerk_put(&test->clerk, keys[i], "");
    }
    return test;
}

static void cut_client(const struct clerk *clerk, bool cut)
{
    for (uint32_t i = 0; i < clerk->cluster->group_count; i++) {
        const struct group *group = &clerk->cluster->groups[i];
        for (uint32_t j = 0; j < group->server_count; j++) {
            sim_cut_both(clerk->host, group->servers[j].host, cut);
        }
    }
}

static void crash_leader(struct group *group)
{
    struct server *server = group_wait_leader(group);
    server_crash(server);
    sim_run(sim_between(1, 500) * SIM_MS);
    server_start(server);
}

static uint64_t version_of(struct clerk *clerk, const char *key)
{
    struct clerk_pending get = {0};
    clerk_begin(clerk, SKV_GET, key, "", &get);
    bool ended = clerk_wait(&get, SETTLE_NS);
    SIM_CHECK(ended);
    uint64_t version = get.result.version;
    clerk_pending_deinit(&get);
    return version;
}

/* The first client is cut off at a random point, and continues after the retries have ended. */
static void race(struct shard_test *test, struct clerk *clerks, uint32_t id,
                 const struct txn_step *steps, uint32_t count)
{
    struct attempt attempts[CLIENTS];
    start(&clerks[0], id, steps, count, &attempts[0]);
    sim_run(sim_between(0, 10 * SIM_MS));
    cut_client(&clerks[0], true);
    for (uint32_t i = 1; i < CLIENTS; i++) {
        start(&clerks[i], id, steps, count, &attempts[i]);
    }
    uint64_t group = 100 + sim_between(0, 1);
    if (sim_between(0, 1) == 0) {
        (void)cluster_move(test->cluster, (uint32_t)sim_between(0, KEYS - 1), group);
    } else {
        crash_leader(shard_test_group(test, group));
    }
    for (uint32_t i = 1; i < CLIENTS; i++) {
        SIM_CHECK_EQ(finish(&attempts[i]).code, SKV_OK);
    }
    cut_client(&clerks[0], false);
    SIM_CHECK_EQ(finish(&attempts[0]).code, SKV_OK);
    uint64_t version = version_of(&test->clerk, (const char *)steps[count - 1].key.data);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        SIM_CHECK_EQ(attempts[i].result.version, version);
    }
}

static void attempts_race(void)
{
    char keys[KEYS][SIM_NAME_BYTES_MAX];
    char value[ROUNDS + 1] = "";
    struct shard_test *test = open_groups(keys);
    struct clerk clerks[CLIENTS];
    for (uint32_t i = 0; i < CLIENTS; i++) {
        clerk_open(&clerks[i], test->cluster, NULL);
    }
    for (uint32_t round = 0; round < ROUNDS; round++) {
        /* In every other round, the commit makes the condition false. */
        struct txn_step steps[1 + KEYS] = {step_of(round % 2 == 0 ? TXN_IF_VALUE : TXN_IF_PRESENT,
                                                   keys[sim_between(0, KEYS - 1)], value)};
        for (uint32_t i = 0; i < KEYS; i++) {
            steps[1 + i] = step_of(TXN_APPEND, keys[(round + i) % KEYS], "x");
        }
        race(test, clerks, round, steps, 1 + KEYS);
        value[round] = 'x';
        for (uint32_t i = 0; i < KEYS; i++) {
            clerk_check(&test->clerk, keys[i], value);
        }
    }
    for (uint32_t i = 0; i < CLIENTS; i++) {
        clerk_close(&clerks[i]);
    }
    shard_test_close(test);
}

/* A condition fails at the coordinator or at a participant, and holds for a delayed attempt. */
static void failure_is_final(void)
{
    char keys[KEYS][SIM_NAME_BYTES_MAX];
    struct shard_test *test = open_groups(keys);
    (void)cluster_move(test->cluster, 1, 101); /* both requests need two-phase commit */
    (void)cluster_move(test->cluster, 2, 100);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    struct clerk slow;
    clerk_open(&slow, test->cluster, NULL);
    for (uint32_t id = 0; id <= 2; id += 2) {
        struct txn_step steps[] = {step_of(TXN_APPEND, keys[1], "x"),
                                   step_of(TXN_IF_VALUE, keys[id], "ready")};
        struct attempt first;
        cut_client(&slow, true);
        start(&slow, id, steps, 2, &first);
        SIM_CHECK_EQ(run(&test->clerk, id, steps, 2).code, SKV_VERSION_MISMATCH);
        clerk_put(&test->clerk, keys[id], "ready");
        cut_client(&slow, false);
        SIM_CHECK_EQ(finish(&first).code, SKV_VERSION_MISMATCH);
        SIM_CHECK_EQ(first.result.outcome, SKV_NOT_DONE);
        SIM_CHECK_EQ(first.result.version, 1);

        steps[0].value = bytes_of_string("different");
        struct skv_result reused = run(&test->clerk, id, steps, 2);
        SIM_CHECK_EQ(reused.code, SKV_INVALID);
        SIM_CHECK_EQ(reused.version, RESULT_ID_REUSED);
        clerk_check(&test->clerk, keys[1], "");
    }
    clerk_close(&slow);
    shard_test_close(test);
}

/* The number of request records in shard 0. The table shows it after a chunk or an expiry step. */
static uint64_t record_count(struct group *group)
{
    struct kv_table *table = kv_machine_table(server_machine(group_wait_leader(group)));
    uint64_t count = table->shards[0].requests.last - table->shards[0].requests.expired;
    kv_table_unref(table);
    return count;
}

/* Increments the key once for each ID below `count`. */
static void increment_all(struct clerk *clerk, const char *key, uint32_t count)
{
    const struct txn_step step = step_of(TXN_INCR, key, "1");
    struct attempt *attempts = mem_calloc(count, sizeof(*attempts));
    for (uint32_t i = 0; i < count; i++) {
        start(clerk, i, &step, 1, &attempts[i]);
    }
    for (uint32_t i = 0; i < count; i++) {
        SIM_CHECK_EQ(finish(&attempts[i]).code, SKV_OK);
    }
    free(attempts);
}

static void records_migrate_and_expire(void)
{
    char keys[KEYS][SIM_NAME_BYTES_MAX];
    struct shard_test *test = open_groups(keys);
    struct group *destination = shard_test_group(test, 101);
    sim_world()->limit_ns += 2 * REQUEST_WINDOW_MS * SIM_MS;
    test->cluster->ahead = true;
    clerk_put(&test->clerk, keys[0], "0");
    increment_all(&test->clerk, keys[0], BACKLOG);
    (void)cluster_move(test->cluster, 0, 101);
    job_wait(destination, STEP_WHOLE);
    struct server *leader = group_wait_leader(destination);
    server_crash(leader);
    server_start(leader);
    job_wait(shard_test_group(test, 100), STEP_HELD);
    SIM_CHECK_CMP(record_count(destination), >=, BACKLOG - 1024); /* copied before the freeze */
    cluster_wait_settled(test->cluster, SETTLE_NS);
    sim_run(REQUEST_WINDOW_MS * SIM_MS - 60 * SIM_S);
    increment_all(&test->clerk, keys[0], BACKLOG);
    clerk_check(&test->clerk, keys[0], "3000");
    sim_run(180 * SIM_S);
    SIM_CHECK_EQ(record_count(destination), 0);
    shard_test_close(test);
}

static void place_others(struct shard_test *test, uint64_t group)
{
    for (uint32_t shard = 1; shard < KEYS; shard++) {
        (void)cluster_move(test->cluster, shard, group);
    }
    cluster_wait_settled(test->cluster, SETTLE_NS);
}

/* One attempt is a group transaction, and the other a two-phase commit, in both orders. */
static void attempts_change_protocol(void)
{
    char keys[KEYS][SIM_NAME_BYTES_MAX];
    struct shard_test *test = open_groups(keys);
    const struct txn_step appends[] = {step_of(TXN_APPEND, keys[1], "x"),
                                       step_of(TXN_APPEND, keys[0], "x"),
                                       step_of(TXN_APPEND, keys[2], "x")};
    for (uint32_t i = 0; i < 2; i++) {
        const char *value = i == 0 ? "x" : "xx";
        const struct txn_step early[] = {appends[1], step_of(TXN_IF_VALUE, keys[1], value)};
        for (uint32_t attempt = 0; attempt < 2; attempt++) {
            place_others(test, 100 + (i ^ attempt));
            struct skv_result failed = run(&test->clerk, 2 * i, early, 2);
            SIM_CHECK_EQ(failed.code, SKV_VERSION_MISMATCH);
            SIM_CHECK_EQ(failed.version, 1);
            uint64_t version = run(&test->clerk, 2 * i + 1, appends, KEYS).version;
            SIM_CHECK_EQ(version, version_of(&test->clerk, keys[2]));
            clerk_check(&test->clerk, keys[0], value);
        }
    }
    shard_test_close(test);
}

struct suite_list suite_requests(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.RequestAttemptsRace",
         .run = attempts_race,
         .also_ordered = true,
         .seeds = 3,
         .searched = true},
        {.name = "sim.RequestChangesProtocol", .run = attempts_change_protocol, .seeds = 1},
        {.name = "sim.RequestFailureIsFinal", .run = failure_is_final, .seeds = 1},
        {.name = "sim.RequestsMigrateAndExpire", .run = records_migrate_and_expire, .seeds = 1},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
