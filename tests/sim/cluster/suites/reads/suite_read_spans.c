/* Gets whose spans overlap are one linearizable read (client/router/read_span.h).
 *
 * A writer moves a numbered token around a ring of otherwise absent keys. It creates token n + 1
 * before token n is deleted or expires, so every state has one token, or two consecutive ones.
 * Readers get the keys with random delays, during crashes and migrations. Thread: one. */
#include "client/batching.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/suites/suite.h"

#include "base/min_max.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { KEYS = 3, READERS = 6, MOVES = 90 };

struct ring {
    struct shard_test *test;
    uint64_t token; /* all lower ones are gone */
    bool stopping;
    uint32_t running_count;
    uint32_t accepted_count; /* of reads that needed several replies */
    uint32_t torn_count;
};

struct ring_reader {
    struct ring *ring;
    struct clerk clerk;
    uint64_t delay_ms_max;
    struct ring_read {
        struct read_overlap overlap;
        uint32_t done_count;
        uint64_t began_at_token;
        uint64_t lowest;
        uint64_t highest; /* 0: all keys were absent */
    } read;
};

static void begin_read(struct ring_reader *reader);

static void check_read(struct ring *ring, const struct ring_read *read)
{
    bool whole = read->highest != 0 && read->highest - read->lowest <= 1 &&
                 read->lowest >= read->began_at_token;
    bool accepted = read_overlap_exists(&read->overlap);
    if (accepted && !whole) {
        SIM_FAIL("one read found the tokens %" PRIu64 " to %" PRIu64, read->lowest, read->highest);
    }
    ring->accepted_count += accepted && read->overlap.has_many_replies;
    ring->torn_count += !whole;
}

static void get_done(void *context, const struct skv_result *result)
{
    struct ring_reader *reader = context;
    struct ring_read *read = &reader->read;
    SIM_CHECK_EQ(result->outcome, SKV_DONE);
    read_overlap_add(&read->overlap, client_read_span());
    if (result->code == SKV_OK) { /* a token's number is its length */
        read->lowest = min_of(read->lowest, result->value_size);
        read->highest = max_of(read->highest, result->value_size);
    }
    if (++read->done_count == KEYS) {
        check_read(reader->ring, read);
        begin_read(reader);
    }
}

static char keys[KEYS][SIM_NAME_BYTES_MAX];

static void start_get(void *context, void *key)
{
    struct ring_reader *reader = context;
    clerk_start(&reader->clerk, SKV_GET, key, "", 0, get_done, reader);
}

static void begin_read(struct ring_reader *reader)
{
    if (reader->ring->stopping) {
        reader->ring->running_count--;
        return;
    }
    reader->read = (struct ring_read){.began_at_token = reader->ring->token, .lowest = UINT64_MAX};
    for (uint32_t i = 0; i < KEYS; i++) {
        sim_after(reader->clerk.host, sim_between(0, reader->delay_ms_max) * SIM_MS, start_get,
                  NULL, reader, keys[i]);
    }
}

static void write_done(void *done, const struct skv_result *result)
{
    SIM_CHECK_EQ(result->outcome, SKV_DONE);
    *(bool *)done = true;
}

static bool is_set(void *flag)
{
    return *(bool *)flag;
}

static void move_token(struct ring *ring)
{
    struct clerk *clerk = &ring->test->clerk;
    const char *from = keys[ring->token % KEYS];
    const char *to = keys[(ring->token + 1) % KEYS];
    char value[MOVES + 2] = {0};
    memset(value, 'x', ring->token + 1);
    const struct skv_step steps[] = {
        {.kind = SKV_THEN_DELETE, .key = from, .key_size = strlen(from)},
        {.kind = SKV_THEN_PUT,
         .key = to,
         .key_size = strlen(to),
         .value = value,
         .value_size = strlen(value)},
    };
    bool done = false;
    uint64_t way = sim_between(0, 2);
    if (way == 0) {
        struct sim_host *former = sim_enter(clerk->host);
        int code = skv_txn_start(clerk->client, steps, 2, sizeof(steps[0]), clerk->timeout_ms,
                                 write_done, &done);
        sim_leave(former);
        SIM_CHECK_EQ(code, SKV_OK);
    } else if (way == 1) {
        clerk_put(clerk, to, value);
        clerk_start(clerk, SKV_DELETE, from, "", 0, write_done, &done);
    } else {
        clerk_put(clerk, to, value);
        clerk_put_ttl(clerk, from, value + 1, 20);
        struct buf found = {0};
        for (; !done; done = found.size == 0) {
            clerk_get(clerk, from, &found);
        }
        buf_deinit(&found);
    }
    bool ended = sim_run_until(SETTLE_NS, is_set, &done);
    SIM_CHECK(ended);
    ring->token++;
}

static void disturb(struct shard_test *test)
{
    uint64_t id = 100 + sim_between(0, 1);
    if (sim_between(0, 2) > 0) {
        (void)cluster_move(test->cluster, (uint32_t)sim_between(0, KEYS - 1), id);
        return;
    }
    struct server *server = group_wait_leader(shard_test_group(test, id));
    server_crash(server);
    server_start(server);
}

static bool has_stopped(void *context)
{
    return ((const struct ring *)context)->running_count == 0;
}

static void reads_are_whole(void)
{
    struct shard_test *test = shard_test_open(
        &(struct shard_test_options){.snapshots = true, .unreliable = sim_between(0, 2) == 0});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101}, 2);
    for (uint32_t i = 0; i < KEYS; i++) {
        clerk_key_in_shard(i, SHARD_TEST_SHARDS, 0, keys[i]);
    }
    clerk_put(&test->clerk, keys[1], "x");
    struct ring ring = {.test = test, .token = 1, .running_count = READERS};
    struct ring_reader readers[READERS];
    for (uint32_t i = 0; i < READERS; i++) {
        readers[i] = (struct ring_reader){.ring = &ring, .delay_ms_max = 20u << i};
        clerk_open(&readers[i].clerk, test->cluster, NULL);
        skv_set_read_policy(readers[i].clerk.client,
                            i % 2 == 0 ? SKV_READ_LEADER : SKV_READ_FOLLOWERS);
        begin_read(&readers[i]);
    }
    for (uint32_t i = 0; i < MOVES; i++) {
        move_token(&ring);
        if (sim_between(0, 5) == 0) {
            disturb(test);
        }
        sim_run(sim_between(0, 300) * SIM_MS);
    }
    ring.stopping = true;
    bool stopped = sim_run_until(SETTLE_NS, has_stopped, &ring);
    SIM_CHECK(stopped);
    SIM_CHECK_CMP(ring.accepted_count, >, 0);
    SIM_CHECK_CMP(ring.torn_count, >, 0);
    for (uint32_t i = 0; i < READERS; i++) {
        clerk_close(&readers[i].clerk);
    }
    shard_test_close(test);
}

struct suite_list suite_read_spans(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.MultiKeyReads",
         .run = reads_are_whole,
         .also_ordered = true,
         .seeds = 2,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
