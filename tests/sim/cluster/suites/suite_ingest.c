/* Migrations under `moves limit max`, whose chunks the destination ingests as SST files. */
#include "base/assert.h"
#include "sim/cluster/sometimes.h"
#include "sim/cluster/suites/job_test.h"
#include "sim/cluster/suites/suite.h"
#include "support/fake_store.h"

enum { SOURCE = 100, DESTINATION = 101 };

static uint64_t ingested_count(void)
{
    sim_sometimes_read_metrics();
    return sim_sometimes_count(S_MOVE_INGESTED);
}

static struct shard_test *open_at_full_speed(void)
{
    struct shard_test *test = job_test_open();
    (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, CONFIG_COPY_FULL_SPEED);
    return test;
}

static bool move_ingests(struct shard_test *test, uint64_t group)
{
    uint64_t before = ingested_count();
    (void)cluster_move(test->cluster, 0, group);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_check_filled(test);
    return ingested_count() > before;
}

static void only_without_limits(void)
{
    struct shard_test *test = open_at_full_speed();
    bool ingested = move_ingests(test, DESTINATION);
    SIM_CHECK(ingested);
    cluster_limit_group(test->cluster, 0, SOURCE, 100ULL * SHARD_TEST_LARGE_BYTES);
    ingested = move_ingests(test, SOURCE);
    SIM_CHECK(!ingested);
    (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, 0);
    ingested = move_ingests(test, DESTINATION);
    SIM_CHECK(!ingested);
    shard_test_close(test);
}

/* The destination loses power during the copy, which may be canceled meanwhile. */
static void crash_cancel_and_return(void)
{
    struct shard_test *test = open_at_full_speed();
    struct group *destination = shard_test_group(test, DESTINATION);
    shard_test_appenders_start(test, 50 * SIM_MS);
    (void)cluster_move(test->cluster, 0, DESTINATION);
    job_wait(destination, STEP_ROWS);
    group_crash(destination);
    if (sim_between(0, 1) == 0) {
        (void)cluster_change_jobs(test->cluster, MSG_JOB_CANCEL, 0);
        (void)cluster_move(test->cluster, 0, DESTINATION);
    }
    group_start(destination);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    bool ingested = move_ingests(test, SOURCE);
    SIM_CHECK(ingested);
    shard_test_appenders_stop(test);
    shard_test_close(test);
}

/* The totals in the log are right, so only the leader's read-back can notice the wrong files. */
static void wrong_file(void)
{
    struct shard_test *test = open_at_full_speed();
    fake_store_spoil_tables(group_wait_leader(shard_test_group(test, DESTINATION))->store);
    bool ingested = move_ingests(test, DESTINATION);
    SIM_CHECK(ingested);
    shard_test_close(test);
}

struct suite_list suite_ingest(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.IngestOnlyWithoutLimits", .run = only_without_limits},
        {.name = "sim.IngestCrashCancelAndReturn", .run = crash_cancel_and_return},
        {.name = "sim.IngestWrongFile", .run = wrong_file},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
