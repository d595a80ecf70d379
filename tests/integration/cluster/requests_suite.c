/* Request IDs on real processes: two clients send the same increments at the same time, while the
 * leader is killed and the shard migrates. All of them are sent again after a restart. */
#include "client/embedded.h"
#include "support/cluster/harness.h"
#include "support/suite.h"

#include <stdlib.h>

enum { TIMEOUT_MS = 120000, CLIENTS = 2, PHASE_REQUESTS = 10000, REQUESTS = 3 * PHASE_REQUESTS };

static struct cluster cluster;
static struct skv_client *clients[CLIENTS];
static _Atomic int64_t counters[REQUESTS]; /* the first result of each request */
static atomic_uint in_flight;

static void incremented(void *context, const struct skv_result *result)
{
    CHECK_EQ(result->code, SKV_OK);
    int64_t first = atomic_exchange((_Atomic int64_t *)context, skv_result_counter(result));
    CHECK(first == 0 || first == skv_result_counter(result));
    atomic_fetch_sub(&in_flight, 1);
}

static void start_requests(uint32_t from, uint32_t to)
{
    const struct skv_update update = {.delta = 1};
    const struct skv_command command = {.op = SKV_INCR,
                                        .key = "n",
                                        .key_size = 1,
                                        .value = &update,
                                        .value_size = sizeof(update),
                                        .timeout_ms = TIMEOUT_MS};
    for (uint32_t i = from; i < to; i++) {
        struct request_id id = request_id_of(BYTES_EMPTY, bytes_of_string("id"), i);
        for (uint32_t j = 0; j < CLIENTS; j++) {
            atomic_fetch_add(&in_flight, 1);
            CHECK_EQ(client_start_once(clients[j], &command, id, CLIENT_WAITS, incremented,
                                       (void *)&counters[i]),
                     0);
        }
    }
}

static bool all_ended(void *context)
{
    (void)context;
    return atomic_load(&in_flight) == 0;
}

static void join(uint64_t group)
{
    char spec[512];
    cluster_start_group(&cluster, group);
    cluster_group_spec(&cluster, group, spec, sizeof(spec));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=60s", spec, NULL), 0);
}

static void open_cluster(void)
{
    cluster_create(&cluster, "requests", 1);
    cluster.keep = true; /* until the test has passed */
    join(1);
    join(2);
    const struct skv_options options = {
        .controllers = cluster.controllers, .cluster = cluster.name, .open_timeout_ms = TIMEOUT_MS};
    for (uint32_t i = 0; i < CLIENTS; i++) {
        char why[SKV_ERROR_TEXT_BYTES];
        CHECK_EQ(skv_open(&options, &clients[i], why, sizeof(why)), SKV_OK);
    }
}

static void exactly_once(void)
{
    open_cluster();
    struct process *leader = cluster_leader(&cluster, 1, 60);
    CHECK(leader != NULL);
    start_requests(0, PHASE_REQUESTS);
    process_kill(leader);
    start_requests(PHASE_REQUESTS, 2 * PHASE_REQUESTS);
    process_start(&cluster, leader);
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "move", "--timeout=60s", "0", "2", NULL), 0);
    start_requests(2 * PHASE_REQUESTS, REQUESTS);
    CHECK(wait_until(all_ended, NULL, 120));
    CHECK(cluster_wait_settled(&cluster, 120));
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        process_kill(cluster_find(&cluster, 1, id)); /* only the destination can answer */
        process_kill(cluster_find(&cluster, 2, id));
        process_start(&cluster, cluster_find(&cluster, 2, id));
    }
    start_requests(0, REQUESTS);
    CHECK(wait_until(all_ended, NULL, 120));

    struct skv_result result;
    CHECK_EQ(skv_incr(clients[0], "n", 1, 0, NULL, TIMEOUT_MS, &result), SKV_OK);
    CHECK_EQ(skv_result_counter(&result), REQUESTS);
    struct buf count = {0};
    CHECK_EQ(cluster_ctl(&cluster, 90, &count, "count", "--timeout=60s", NULL), 0);
    CHECK(bytes_equal(buf_view(&count), bytes_of_string("1\n")));
    buf_deinit(&count);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct skv_stats stats;
        skv_stats(clients[i], &stats);
        CHECK_CMP(stats.batches, <, stats.commands / 2);
        skv_close(clients[i]);
    }
    CHECK(cluster_wait_equal(&cluster, 2, 60));
    cluster.keep = false;
    cluster_destroy(&cluster);
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {{"ExactlyOnce", exactly_once}};
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
