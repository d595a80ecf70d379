/* Keys that expire, in whole clusters whose leaders change and whose shards move (shardkv/machine/kv_expiry.c): when
 * a key is gone, that it stays gone, and that nothing of it is left. Thread: one. */
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/suites/kv_test.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/sometimes.h"
#include "sim/cluster/suites/suite.h"

#include "base/assert.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    KEYS = 8,
    TTL_MS = 5000,
    WRITERS = 4,
    WRITER_KEYS = 20,
    FAULTS = 12,
    TTL_MIN_MS = 20,
    TTL_MAX_MS = 3000,
};

/* Nothing is filed, so nothing is left of what has expired. */
static bool all_is_removed(void *context)
{
    const struct group *group = context;
    for (uint32_t i = 0; i < group->server_count; i++) {
        if (!server_is_up(&group->servers[i])) {
            continue;
        }
        struct kv_table *table = kv_machine_table(server_machine(&group->servers[i]));
        bool removed = true;
        for (uint32_t shard = 0; shard < table->shard_count; shard++) {
            removed = removed && table->shards[shard].first_end_ms == 0;
        }
        kv_table_unref(table);
        if (!removed) {
            return false;
        }
    }
    return true;
}

/* ---- one moment ---- */

/* To the millisecond: there as long as its time is not over since the put was called, gone when it is over since the
 * put was answered, in a group where nothing else makes log time pass. */
static void gone_at_once(void)
{
    struct cluster *cluster = kv_cluster(3, false, false);
    struct clerk clerk;
    clerk_open(&clerk, cluster, NULL);
    for (uint32_t i = 0; i < KEYS; i++) {
        char key[16];
        (void)snprintf(key, sizeof(key), "k%u", i);
        uint64_t called_ns = sim_now_ns();
        clerk_put_ttl(&clerk, key, "v", TTL_MS);
        uint64_t answered_ns = sim_now_ns();
        uint64_t round_trip_ns = 2 * (answered_ns - called_ns) + 20 * SIM_MS;
        sim_run(called_ns + TTL_MS * SIM_MS - round_trip_ns - sim_now_ns());
        clerk_check(&clerk, key, "v");
        sim_run(answered_ns + TTL_MS * SIM_MS + SIM_MS - sim_now_ns());
        clerk_check(&clerk, key, "");
    }
    bool removed = sim_run_until(SIM_S, all_is_removed, &cluster->groups[0]);
    SIM_CHECK(removed);
    clerk_close(&clerk);
    cluster_destroy(cluster);
}

/* A replica that was restarted does not know how long it was down: its reckoning of log time is behind. Here both
 * followers' are, by more than a second, when the leader that has just told a key to be gone is no more. */
static void gone_by_a_faster_clock(void)
{
    struct cluster *cluster = kv_cluster(3, false, false);
    struct group *group = &cluster->groups[0];
    struct clerk clerk;
    clerk_open(&clerk, cluster, NULL);
    clerk_put_ttl(&clerk, "k", "v", TTL_MS);
    uint64_t answered_ns = sim_now_ns();
    struct server *leader = group_wait_leader(group);
    for (uint32_t i = 0; i < group->server_count; i++) {
        if (&group->servers[i] != leader) {
            server_kill(&group->servers[i]);
            sim_run(1500 * SIM_MS);
            server_start(&group->servers[i]);
            sim_run(300 * SIM_MS);
        }
    }
    SIM_CHECK(group_leader(group) == leader);
    sim_run(answered_ns + TTL_MS * SIM_MS - sim_now_ns() - SIM_MS);
    struct buf value = {0};
    do {
        clerk_get(&clerk, "k", &value);
    } while (value.size > 0); /* asked without a pause: nobody else comes in between */
    server_kill(leader);
    clerk_check(&clerk, "k", "");
    server_start(leader);
    buf_deinit(&value);
    clerk_close(&clerk);
    cluster_destroy(cluster);
}

/* ---- at random ---- */

struct test_writer {
    struct clerk clerk;
    uint32_t number;
    uint32_t issued;
    bool stopping;
    bool ended;
};

static void writer_next(struct test_writer *writer);

static void writer_resume(void *context, void *unused)
{
    (void)unused;
    writer_next(context);
}

static void writer_done(void *context, const struct skv_result *result)
{
    (void)result; /* noted in the history */
    struct test_writer *writer = context;
    sim_after(writer->clerk.host, sim_between(1, 60) * SIM_MS, writer_resume, NULL, writer, NULL);
}

static void writer_next(struct test_writer *writer)
{
    char key[SIM_NAME_BYTES_MAX];
    char value[32];
    if (writer->stopping) {
        writer->ended = true;
        return;
    }
    clerk_key_of(sim_between(0, WRITER_KEYS - 1), key);
    (void)snprintf(value, sizeof(value), "%u.%u;", writer->number, writer->issued++);
    uint64_t dice = sim_between(0, 99);
    if (dice < 30) {
        clerk_start_put_ttl(&writer->clerk, key, bytes_of_string(value),
                            (uint32_t)sim_between(TTL_MIN_MS, TTL_MAX_MS), writer_done, writer);
    } else if (dice < 90) {
        clerk_start(&writer->clerk, SKV_GET, key, NULL, 0, writer_done, writer);
    } else {
        clerk_start(&writer->clerk, dice < 95 ? SKV_PUT : SKV_DELETE, key, value, strlen(value),
                    writer_done, writer);
    }
}

static bool writers_have_ended(void *context)
{
    const struct test_writer *writers = context;
    for (uint32_t i = 0; i < WRITERS; i++) {
        if (!writers[i].ended) {
            return false;
        }
    }
    return true;
}

/* The leader is gone, or a server that comes back with a clock that is behind; or a shard moves. */
static void disturb(struct shard_test *test)
{
    uint64_t id = 100 + sim_between(0, 1);
    struct group *group = shard_test_group(test, id);
    struct server *server =
        sim_between(0, 1) == 0 ? group_wait_leader(group) : &group->servers[sim_between(0, 2)];
    if (sim_between(0, 2) == 0) {
        (void)cluster_move(test->cluster, (uint32_t)sim_between(0, SHARD_TEST_SHARDS - 1), id);
        return;
    }
    server_crash(server);
    sim_run(sim_between(50, 1500) * SIM_MS);
    server_start(server);
}

static void keys_expire(void)
{
    struct shard_test *test = shard_test_open(&(struct shard_test_options){
        .snapshots = sim_between(0, 1) == 0, .unreliable = sim_between(0, 1) == 0});
    struct linear_history *history = linear_create();
    struct test_writer writers[WRITERS] = {0};
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101}, 2);
    for (uint32_t i = 0; i < WRITERS; i++) {
        writers[i].number = i;
        clerk_open(&writers[i].clerk, test->cluster, history);
        writer_next(&writers[i]);
    }
    for (uint32_t i = 0; i < FAULTS; i++) {
        sim_run(sim_between(100, 1500) * SIM_MS);
        disturb(test);
    }
    for (uint32_t i = 0; i < WRITERS; i++) {
        writers[i].stopping = true;
    }
    bool ended = sim_run_until(SETTLE_NS, writers_have_ended, writers);
    SIM_CHECK(ended);
    for (uint32_t i = 0; i < WRITERS; i++) {
        clerk_close(&writers[i].clerk);
    }
    linear_require(history);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    for (uint64_t id = 100; id < 102; id++) {
        bool removed =
            sim_run_until(2 * TTL_MAX_MS * SIM_MS, all_is_removed, shard_test_group(test, id));
        SIM_CHECK(removed);
    }
    sim_sometimes_read_metrics();
    linear_destroy(history);
    shard_test_close(test); /* its oracle compares the replicas */
}

struct suite_list suite_expiry(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.KeyIsGoneAtOnce", .run = gone_at_once, .searched = true},
        {.name = "sim.KeyStaysGone", .run = gone_by_a_faster_clock, .searched = true},
        {.name = "sim.KeysExpire",
         .run = keys_expire,
         .also_ordered = true,
         .seeds = 5,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
