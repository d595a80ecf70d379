/* Transactions that span many shards for many commits: large ones, and interactive ones that scan.
 * Frequent splits and merges must not starve them. Thread: one. */
#include "client/shardkv_tx.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/suites/suite.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    LARGE_KEYS = SKV_STEPS_MAX + 100,
    SMALL_KEYS = 20,
    TEXT_BYTES = 16,
    ROUNDS = 6,
    TIMEOUT_MS = 30000
};

/* A commit then takes about as long as the time between two splits or merges. */
static struct shard_test *open_slow_cluster(void)
{
    struct shard_test *test = shard_test_open(&(struct shard_test_options){0});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101}, 2);
    sim_run(SIM_S);
    sim_world()->net.delay_max_ns = 20 * SIM_MS;
    return test;
}

static size_t key_of(uint32_t number, char out[TEXT_BYTES])
{
    return (size_t)snprintf(out, TEXT_BYTES, "k%u", number);
}

static void append_to_all(struct clerk *clerk, uint32_t count)
{
    char(*keys)[TEXT_BYTES] = mem_calloc(count, sizeof(*keys));
    struct skv_step *steps = mem_calloc(count, sizeof(*steps));
    for (uint32_t i = 0; i < count; i++) {
        steps[i] = (struct skv_step){SKV_THEN_APPEND, keys[i], key_of(i, keys[i]), "x", 1, 0};
    }
    struct skv_result result;
    struct sim_host *former = sim_enter(clerk->host);
    SIM_CHECK_EQ(skv_txn(clerk->client, steps, count, sizeof(*steps), TIMEOUT_MS, &result), SKV_OK);
    sim_leave(former);
    free(steps);
    free(keys);
}

static const struct skv_scan_options all_keys = {
    .size = sizeof(all_keys), .prefix = "k", .prefix_size = 1};

static void check_rows(struct clerk *clerk, uint32_t count, size_t value_size)
{
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    struct sim_host *former = sim_enter(clerk->host);
    SIM_CHECK_EQ(skv_scan_open(clerk->client, &all_keys, &scan, why, sizeof(why)), SKV_OK);
    for (uint32_t i = 0; i < count; i++) {
        const struct skv_row *row = skv_scan_next(scan, TIMEOUT_MS);
        SIM_CHECK_EQ(row->code, SKV_OK);
        SIM_CHECK_EQ(row->value_size, value_size);
    }
    SIM_CHECK_EQ(skv_scan_next(scan, TIMEOUT_MS)->code, SKV_NOT_FOUND);
    skv_scan_close(scan);
    sim_leave(former);
}

/* Keeps only the first key. Range shards with more than 256 keys use tombstones. */
static void delete_large_range(struct clerk *clerk, bool skips_count)
{
    const struct skv_deletion_options options = {.size = sizeof(options),
                                                 .prefix = "k",
                                                 .prefix_size = 1,
                                                 .timeout_ms = TIMEOUT_MS,
                                                 .start = "k1",
                                                 .start_size = 2,
                                                 .skip_count = skips_count};
    struct skv_deletion *deletion = NULL;
    struct skv_deletion_progress progress = {0};
    struct sim_host *former = sim_enter(clerk->host);
    SIM_CHECK_EQ(skv_deletion_open(clerk->client, &options, &deletion, NULL, 0), SKV_OK);
    while (!progress.finished) {
        SIM_CHECK_EQ(skv_deletion_step(deletion, TIMEOUT_MS, &progress), SKV_OK);
    }
    skv_deletion_close(deletion);
    sim_leave(former);
    SIM_CHECK_EQ(progress.unknown, 0);
    if (!skips_count) {
        SIM_CHECK_EQ(progress.deleted, LARGE_KEYS - 1);
    }
}

/* The appends may meet rows that are not swept yet, and must not see their values. */
static void delete_and_refill(struct clerk *clerk, bool skips_count)
{
    clerk_put(clerk, "k0", "");
    delete_large_range(clerk, skips_count);
    check_rows(clerk, 1, 0);
    append_to_all(clerk, LARGE_KEYS);
    check_rows(clerk, LARGE_KEYS, 1);
}

static void large_transactions(void)
{
    struct shard_test *test = open_slow_cluster();
    for (uint32_t round = 1; round <= ROUNDS; round++) {
        append_to_all(&test->clerk, LARGE_KEYS);
        check_rows(&test->clerk, LARGE_KEYS, round);
        sim_run(sim_between(0, 3000) * SIM_MS);
    }
    delete_and_refill(&test->clerk, false);
    delete_and_refill(&test->clerk, true);
    shard_test_close(test);
}

/* A scan that misses or repeats a row inserts the wrong key. */
static int insert_next(struct skv_tx *tx, void *context)
{
    size_t count = 0;
    char key[TEXT_BYTES];
    int code = skv_tx_scan(tx, &all_keys, &count);
    if (code != SKV_OK) {
        return code;
    }
    SIM_CHECK_EQ(count, *(const uint32_t *)context);
    return skv_tx_put(tx, key, key_of((uint32_t)count, key), "x", 1);
}

static void interactive_scans(void)
{
    struct shard_test *test = open_slow_cluster();
    append_to_all(&test->clerk, SMALL_KEYS);
    for (uint32_t count = SMALL_KEYS; count < SMALL_KEYS + ROUNDS; count++) {
        struct skv_result result;
        struct sim_host *former = sim_enter(test->clerk.host);
        SIM_CHECK_EQ(skv_transact(test->clerk.client, insert_next, &count, TIMEOUT_MS, &result),
                     SKV_OK);
        sim_leave(former);
        sim_run(sim_between(0, 3000) * SIM_MS);
    }
    check_rows(&test->clerk, SMALL_KEYS + ROUNDS, 1);
    shard_test_close(test);
}

struct suite_list suite_wide_txns(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.LargeTransactions",
         .run = large_transactions,
         .also_ordered = true,
         .searched = true},
        {.name = "sim.InteractiveScans",
         .run = interactive_scans,
         .also_ordered = true,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
