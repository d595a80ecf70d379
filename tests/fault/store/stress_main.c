/* store_stress [--seed FIRST] [--seeds COUNT] [--steps COUNT] [--verbose] [--keep]
 *
 * Runs each seed as a series of worker processes. This process never opens RocksDB, so it can fork
 * safely. See stress.h. */
#include "base/assert.h"
#include "base/log.h"
#include "fault/store/stress.h"
#include "shardkv/store/store_failure.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    STEPS_DEFAULT = 400,
    STEPS_MAX = 100000,
    WORKER_SECONDS_MAX = 240, /* a worker that takes longer is deadlocked */
    SEEDS_FOR_COVERAGE = 10,  /* so many seeds must reach every event */
};

struct settings {
    const char *program;
    uint64_t first_seed;
    uint64_t seed_count;
    uint64_t step_count;
    bool verbose;
    bool keep;
};

static const char *const event_names[EVENT_COUNT] = {
    [EVENT_KILL] = "kills",
    [EVENT_DISK_ERROR] = "stops after a disk error",
    [EVENT_LOST_SUFFIX] = "recoveries to an earlier state",
    [EVENT_TABLE_TAKEN] = "external SST files ingested",
    [EVENT_COMPACTION_UNDER_VIEW] = "manual compactions under a view",
    [EVENT_THREE_LEVELS] = "manual compactions with three or more levels",
    [EVENT_BLOB_FILES] = "manual compactions with blob files",
    [EVENT_BLOB_GC] = "manual compactions with blob garbage collection",
    [EVENT_RESTORE] = "checkpoints restored",
    [EVENT_SEQUENCE_ZERO_OPENED] = "replacements at sequence number 0",
    [EVENT_CONCURRENT_READ] = "concurrent reads",
};

/* Returns the worker's wait status. */
static int run_worker(struct stress_run *run)
{
    int status = 0;
    run->fault_armed = false;
    fflush(NULL);
    pid_t child = fork();
    ASSERT(child >= 0);
    if (child == 0) {
        alarm(WORKER_SECONDS_MAX);
        stress_worker_run(run);
        exit(0); /* with the leak check, if there is one */
    }
    pid_t ended = waitpid(child, &status, 0);
    ASSERT(ended == child);
    return status;
}

static bool run_workers(struct stress_run *run)
{
    for (; run->restart_count <= run->step_count + STEPS_DEFAULT; run->restart_count++) {
        int status = run_worker(run);
        bool killed = WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL;
        bool stopped = WIFEXITED(status) && WEXITSTATUS(status) == STORE_FAILURE_EXIT;
        if (!run->fault_armed || !(killed || stopped)) {
            if (WIFSIGNALED(status)) {
                fprintf(stderr, "store_stress: the worker died: %s\n", strsignal(WTERMSIG(status)));
            }
            return status == 0;
        }
        run->events[killed ? EVENT_KILL : EVENT_DISK_ERROR]++;
        if (run->verbose) {
            fprintf(stderr, "restart after %s\n", killed ? "a kill" : "a disk error");
        }
    }
    fprintf(stderr, "store_stress: the workers make no progress\n");
    return false;
}

/* The test kills processes, not the machine, so a memory file system loses nothing. */
static const char *temporary_parent(void)
{
    const char *parent = getenv("TMPDIR");
    return parent != NULL ? parent : access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp";
}

static bool run_seed(const struct settings *settings, uint64_t seed, uint64_t events[EVENT_COUNT])
{
    struct stress_run *run =
        mmap(NULL, sizeof(*run), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    ASSERT(run != MAP_FAILED);
    run->seed = seed;
    run->step_count = (uint32_t)settings->step_count;
    run->verbose = settings->verbose;
    run->history = model_history_create((run->step_count + STEPS_DEFAULT) * STRESS_STATES_PER_STEP);
    snprintf(run->dir, sizeof(run->dir), "%s/shardkv-stress-XXXXXX", temporary_parent());
    if (mkdtemp(run->dir) == NULL) {
        model_fail("cannot create %s; set TMPDIR to a writable directory", run->dir);
    }
    bool passed = run_workers(run);
    if (!passed) {
        fprintf(stderr,
                "FAILED: seed %" PRIu64 " at step %u. Replay it with:\n"
                "    %s --seed %" PRIu64 " --steps %u --verbose --keep\n",
                seed, run->next_step, settings->program, seed, run->step_count);
    }
    for (size_t i = 0; i < EVENT_COUNT; i++) {
        events[i] += run->events[i];
    }
    if (settings->keep) {
        printf("the files of seed %" PRIu64 " are in %s\n", seed, run->dir);
    } else {
        passed = vfs_system()->remove_tree(vfs_system()->context, run->dir) == 0 && passed;
    }
    model_history_destroy(run->history);
    munmap(run, sizeof(*run));
    return passed;
}

static bool parse_number(const char *text, uint64_t *out)
{
    char *end = NULL;
    *out = strtoull(text, &end, 10);
    return text[0] >= '0' && text[0] <= '9' && *end == '\0';
}

static bool parse_settings(int argc, char **argv, struct settings *out)
{
    *out = (struct settings){argv[0], 1, 1, STEPS_DEFAULT, false, false};
    for (int i = 1; i < argc; i++) {
        uint64_t *number = strcmp(argv[i], "--seed") == 0    ? &out->first_seed
                           : strcmp(argv[i], "--seeds") == 0 ? &out->seed_count
                           : strcmp(argv[i], "--steps") == 0 ? &out->step_count
                                                             : NULL;
        if (strcmp(argv[i], "--verbose") == 0) {
            out->verbose = true;
        } else if (strcmp(argv[i], "--keep") == 0) {
            out->keep = true;
        } else if (number == NULL || ++i == argc || !parse_number(argv[i], number)) {
            return false;
        }
    }
    return out->seed_count > 0 && out->step_count > 0 && out->step_count <= STEPS_MAX;
}

int main(int argc, char **argv)
{
    struct settings settings;
    uint64_t events[EVENT_COUNT] = {0};
    if (!parse_settings(argc, argv, &settings)) {
        fprintf(stderr,
                "usage: %s [--seed FIRST] [--seeds COUNT] [--steps 1..%d] [--verbose] [--keep]\n",
                argv[0], STEPS_MAX);
        return 2;
    }
    if (!settings.verbose) {
        log_set_level((enum log_level)(LOG_ERROR + 1)); /* every injected fault would be logged */
    }
    for (uint64_t i = 0; i < settings.seed_count; i++) {
        if (!run_seed(&settings, settings.first_seed + i, events)) {
            return 1;
        }
        printf("seed %" PRIu64 " passed\n", settings.first_seed + i);
    }
    bool covered = true;
    printf("%" PRIu64 " seeds of %" PRIu64 " steps passed\n", settings.seed_count,
           settings.step_count);
    for (size_t i = 0; i < EVENT_COUNT; i++) {
        printf("%10" PRIu64 " %s\n", events[i], event_names[i]);
        covered = covered && events[i] > 0;
    }
    if (!covered && settings.seed_count >= SEEDS_FOR_COVERAGE &&
        settings.step_count >= STEPS_DEFAULT) {
        fprintf(stderr, "FAILED: the run never reached one of the events above\n");
        return 1;
    }
    return 0;
}
