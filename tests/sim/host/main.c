/* The simulator of replica hosts; see "Replica hosts" in docs/development/test-methods.md.
 * HARNESS_TRACE=1 prints Raft's transitions, and TEST_LOG=1 the log. */
#include "sim/host/world.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/metrics.h"

#include <inttypes.h>
#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/common_interface_defs.h>
#endif

static const char usage[] =
    "usage: host_sim Sweep                         a power failure at each disk step of one host\n"
    "       host_sim SweepAll                      each kind of crash at each step of each host\n"
    "       host_sim Cut|LongCut --seed N          one run of Sweep or SweepAll\n"
    "       host_sim Swarm [--seed N] [--seeds N]  random faults\n";

static const char *program;
static char replay[1024];
static uint64_t replayed_record_count;

static void print_replay(void)
{
    [[maybe_unused]] ssize_t written = write(STDERR_FILENO, replay, strlen(replay));
}

static void on_signal(int number)
{
    print_replay();
    (void)signal(number, SIG_DFL);
    (void)raise(number);
}

static void set_replay(const char *test, uint64_t seed)
{
    (void)snprintf(replay, sizeof(replay),
                   "seed %" PRIu64 " failed; replay: %s %s --seed %" PRIu64 "\n", seed, program,
                   test, seed);
}

static uint64_t number_after(const char *text, const char *prefix)
{
    const char *found = strstr(text, prefix);
    ASSERT(found != nullptr);
    return strtoull(found + strlen(prefix), nullptr, 10);
}

static void read_log(void *, const char *line)
{
    if (getenv("TEST_LOG") != nullptr) {
        (void)fprintf(stderr, "%s\n", line);
    }
    if (strstr(line, "shared_log.replayed") != nullptr) {
        replayed_record_count += number_after(line, "records=");
    }
}

static bool run_cut(uint64_t cut, bool is_long)
{
    set_replay(is_long ? "LongCut" : "Cut", cut);
    return sweep_run(cut, is_long);
}

/* Crashes at every step. The steps use `variant_count` variants in turn. */
static void sweep(uint64_t first_variant, uint64_t variant_count, bool is_long)
{
    uint64_t step = 1;
    while (run_cut((step * SWEEP_VARIANTS) + first_variant + (step % variant_count), is_long)) {
        step++;
    }
}

/* Prints the count. Returns whether the event has occurred. */
static bool report(const char *name, uint64_t count)
{
    printf(" %s=%" PRIu64, name, count);
    return count > 0;
}

/* Returns whether the runs have reached all that they are meant to test. */
static bool report_totals(bool is_swarm)
{
    struct buf metrics = {};
    metrics_text(&metrics);
    buf_append(&metrics, "", 1);
    const char *text = (const char *)metrics.data;
    uint64_t commit_count = number_after(text, "\nshardkv_shared_log_commit_total ");
    uint64_t record_count = number_after(text, "\nshardkv_shared_log_record_total ");
    uint64_t checkpoint_count = number_after(text, "\nshardkv_shared_log_checkpoint_total ");
    uint64_t saved_count = number_after(text, "\nshardkv_raft_heartbeats_saved_total ");
    buf_deinit(&metrics);
    bool has_all = report("runs", world_totals.run_count);
    has_all &= report("acknowledged", world_totals.acknowledged_count);
    has_all &= report("commits", commit_count);
    has_all &= report("syncs_saved", record_count - commit_count); /* by several replicas */
    has_all &= report("checkpoints", checkpoint_count);
    has_all &= report("replayed_records", replayed_record_count);
    has_all &= report("bundled_frames", world_totals.bundled_frame_count);
    if (is_swarm) {
        has_all &= report("heartbeats_saved", saved_count);
        has_all &= report("snapshots", world_totals.snapshot_count);
        has_all &= report("failed_replicas", world_totals.failed_replica_count);
        has_all &= report("full_logs", world_totals.full_log_count);
    }
    printf("\n");
    return has_all;
}

/* Returns false if there is no such test. */
static bool run(const char *test, uint64_t seed, uint64_t seed_count)
{
    if (strcmp(test, "Sweep") == 0) {
        sweep(0, SWEEP_POWER_VARIANTS, false);
    } else if (strcmp(test, "SweepAll") == 0) {
        for (uint64_t variant = 0; variant < SWEEP_VARIANTS; variant += HARNESS_HOST_COUNT) {
            sweep(variant, HARNESS_HOST_COUNT, true);
        }
    } else if (strcmp(test, "Cut") == 0 || strcmp(test, "LongCut") == 0) {
        (void)run_cut(seed, strcmp(test, "LongCut") == 0);
    } else if (strcmp(test, "Swarm") == 0) {
        for (uint64_t i = 0; i < seed_count; i++) {
            set_replay(test, seed + i);
            swarm_run(seed + i);
        }
    } else {
        return false;
    }
    return true;
}

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t seed_count = 1;
    bool is_valid = argc % 2 == 0;
    for (int i = 2; is_valid && i < argc; i += 2) {
        char *end;
        bool is_seed = strcmp(argv[i], "--seed") == 0;
        *(is_seed ? &seed : &seed_count) = strtoull(argv[i + 1], &end, 10);
        is_valid = (is_seed || strcmp(argv[i], "--seeds") == 0) && end > argv[i + 1] && *end == 0;
    }
    program = argv[0];
    (void)signal(SIGABRT, on_signal);
#ifdef __SANITIZE_ADDRESS__
    __sanitizer_set_death_callback(print_replay);
#else
    (void)signal(SIGSEGV, on_signal);
#endif
    (void)mallopt(M_TOP_PAD, 64 * 1024 * 1024); /* or each run faults its memory in again */
    log_set_level(LOG_INFO);
    log_set_sink(read_log, nullptr);
    if (!is_valid || !run(argv[1], seed, seed_count)) {
        (void)fputs(usage, stderr);
        return 2;
    }
    replay[0] = '\0';
    printf("%s:", argv[1]);
    if (!report_totals(strcmp(argv[1], "Swarm") == 0) && world_totals.run_count > 1) {
        (void)fputs("an event that the test must cover has not occurred\n", stderr);
        return 1;
    }
    return 0;
}
