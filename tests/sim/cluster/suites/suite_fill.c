/* Tables of rows go through the log while replicas crash and lag, shards move, and a program writes:
 * each is there whole or not at all, as its caller was told, on every replica. */
#include "base/crc32c.h"
#include "proto/fill_rows.h"
#include "proto/methods.h"
#include "base/rpc/rpc.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/suites/suite.h"

#include "proto/shard_hash.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { FILLS = 40, ROWS = 6, VALUE_BYTES = 700, KEY_TEXT_BYTES = 32, SHARD = 3 };

struct attempt {
    uint64_t map_version;
    uint32_t shard;
    uint32_t number;
    bool ended;
    enum err_outcome outcome;
    bool written_to; /* a program has put its first key */
};

struct test {
    struct shard_test *shards;
    struct sim_host *host;
    struct rpc *rpc;
    char tag[8]; /* of SHARD */
    struct attempt attempts[FILLS];
};

static const char *key_of(const struct test *test, uint32_t number, uint32_t row,
                          char out[KEY_TEXT_BYTES])
{
    if (test->shards->cluster->churn != NULL) { /* splits at "k1" to "k9" divide some tables */
        snprintf(out, KEY_TEXT_BYTES, "k%03u/", (number * ROWS + row) * 4);
    } else {
        snprintf(out, KEY_TEXT_BYTES, "%s%03u/%u", test->tag, number, row);
    }
    return out;
}

static const char *value_of(uint32_t number, char out[VALUE_BYTES + 1])
{
    memset(out, 'a' + (int)(number % 26), VALUE_BYTES);
    out[VALUE_BYTES] = '\0';
    return out;
}

static void answered(void *context, const struct rpc_result *result)
{
    struct attempt *attempt = context;
    struct msg_fill_response response = {.header.error = ERR_TIMEOUT};
    if (result->error == 0) {
        int error = msg_fill_response_decode(result->reply, &response);
        SIM_CHECK_EQ(error, 0);
    }
    attempt->outcome = err_outcome(response.header.error);
    attempt->ended = true;
}

static bool has_ended(void *context)
{
    return ((const struct attempt *)context)->ended;
}

/* gives the channel */
static struct rpc_channel *start_fill(struct test *test, const struct server *server,
                                      struct attempt *attempt)
{
    struct rpc_channel *channel;
    struct buf rows = {0};
    struct buf request = {0};
    char key[KEY_TEXT_BYTES];
    char value[VALUE_BYTES + 1];
    for (uint32_t i = 0; i < ROWS; i++) {
        fill_rows_put(&rows,
                      (struct fill_row){bytes_of_string(key_of(test, attempt->number, i, key)),
                                        bytes_of_string(value_of(attempt->number, value))});
    }
    msg_fill_request_encode(
        &(struct msg_fill_request){.header.map_version = attempt->map_version,
                                   .shard = attempt->shard,
                                   .rows = buf_view(&rows),
                                   .rows_crc32c = crc32c_extend(0, rows.data, rows.size)},
        &request);
    struct sim_host *former = sim_enter(test->host);
    int error = rpc_channel_create(test->rpc, server->host->address, &channel);
    error = error != 0 ? error
                       : rpc_call_start(channel, METHOD_KV_FILL, &request, sim_now_ns() + SIM_S,
                                        answered, attempt, NULL);
    SIM_CHECK_EQ(error, 0);
    sim_leave(former);
    buf_deinit(&rows);
    return channel;
}

/* Around the moment at which the table is on its way. */
static void disturb(struct test *test, struct group *group, uint32_t shard)
{
    struct server *server = &group->servers[sim_between(0, 2)];
    sim_run(sim_between(0, 8000) * (SIM_MS / 1000));
    switch (sim_between(0, 9)) {
    case 0:
        group_crash(group);
        group_start(group);
        break;
    case 1:
    case 2:
        group_start(group);
        server_crash(server); /* stays away for some tables, to be sent the log or a snapshot */
        break;
    case 3:
        group_start(group);
        break;
    case 4:
        (void)cluster_move(test->shards->cluster, shard, group->id == 100 ? 101 : 100);
        break;
    default:
        break;
    }
}

static void run_attempt(struct test *test, struct attempt *attempt)
{
    struct config *config = cluster_query(test->shards->cluster);
    char key[KEY_TEXT_BYTES];
    attempt->map_version = config->map->version;
    attempt->shard =
        shard_map_find(config->map, bytes_of_string(key_of(test, attempt->number, 0, key)));
    struct group *group = shard_test_group(test->shards, config->owners[attempt->shard]);
    config_free(config);
    const struct server *leader = group_wait_leader(group);
    struct clerk_pending put = {.ended = true};
    attempt->written_to = sim_between(0, 4) == 0;
    if (attempt->written_to) { /* gets into the log before the table is made, or after */
        clerk_begin(&test->shards->clerk, SKV_PUT, key_of(test, attempt->number, 0, key),
                    "a program's", &put);
        sim_run(sim_between(0, 500) * (SIM_MS / 1000));
    }
    struct rpc_channel *channel = start_fill(test, leader, attempt);
    disturb(test, group, attempt->shard);
    bool ended = sim_run_until(SETTLE_NS, has_ended, attempt) && clerk_wait(&put, SETTLE_NS);
    SIM_CHECK_EQ(put.result.code, SKV_OK);
    clerk_pending_deinit(&put);
    SIM_CHECK(ended);
    struct sim_host *former = sim_enter(test->host);
    rpc_channel_destroy(channel);
    sim_leave(former);
    sim_run(sim_between(0, 200) * SIM_MS);
}

/* True: its rows are there. */
static bool check_attempt(struct test *test, const struct attempt *attempt)
{
    struct clerk *clerk = &test->shards->clerk;
    struct buf last = {0};
    char key[KEY_TEXT_BYTES];
    char value[VALUE_BYTES + 1];
    clerk_get(clerk, key_of(test, attempt->number, ROWS - 1, key), &last);
    bool there = last.size >= VALUE_BYTES;
    buf_deinit(&last);
    SIM_CHECK(attempt->outcome != (there ? OUTCOME_NOT_DONE : OUTCOME_DONE));
    for (uint32_t i = 0; i < ROWS; i++) {
        clerk_check(clerk, key_of(test, attempt->number, i, key),
                    i == 0 && attempt->written_to ? "a program's"
                    : there                       ? value_of(attempt->number, value)
                                                  : "");
    }
    return there;
}

static void open_test(struct test *test)
{
    const struct rpc_options options = rpc_options_default();
    test->shards =
        shard_test_open(&(struct shard_test_options){.keys = SHARD_TEST_SHARDS, .snapshots = true});
    (void)cluster_join(test->shards->cluster, (const uint64_t[]){100, 101}, 2);
    shard_test_put_all(test->shards, 20);
    for (unsigned i = 0;
         i == 0 || shard_of_key(bytes_of_string(test->tag), SHARD_TEST_SHARDS) != SHARD; i++) {
        snprintf(test->tag, sizeof(test->tag), "{%u}", i % 1000);
    }
    test->host = cluster_client_host(test->shards->cluster);
    struct sim_host *former = sim_enter(test->host);
    int error = rpc_create(&options, &test->rpc);
    SIM_CHECK_EQ(error, 0);
    sim_leave(former);
}

static void tables_outlive_faults(void)
{
    struct test *test = mem_calloc(1, sizeof(*test));
    uint32_t there = 0;
    open_test(test);
    for (uint32_t i = 0; i < FILLS; i++) {
        test->attempts[i].number = i;
        run_attempt(test, &test->attempts[i]);
    }
    group_start(shard_test_group(test->shards, 100));
    group_start(shard_test_group(test->shards, 101));
    cluster_wait_settled(test->shards->cluster, SETTLE_NS);
    for (uint32_t i = 0; i < FILLS; i++) {
        there += check_attempt(test, &test->attempts[i]);
    }
    SIM_CHECK_CMP(there, >=, FILLS / 4);
    struct sim_host *former = sim_enter(test->host);
    rpc_destroy(test->rpc);
    sim_leave(former);
    shard_test_close(test->shards); /* compares the replicas */
    free(test);
}

struct suite_list suite_fill(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.TablesOutliveFaults",
         .run = tables_outlive_faults,
         .also_ordered = true,
         .seeds = 10,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
