/* J14: no space, and errors of the disk. The process stops, naming what failed; nothing is
 * acknowledged that is not kept; with room, or a good disk, it comes back. With little room it does not get that far
 * (J14.Room). See fault_disk.h.
 * Scenarios 48 and 50. */
#include "fault/fault_disk.h"

#include "base/assert.h"
#include "client/shardkv.h"
#include "proto/messages/messages.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { IMAGE_MIB = 64, EXIT_DISK = 6, LEFT_BYTES = FILL_BYTES / 2 };
#define STOP_SECONDS 30.0

/* ---- no space ---- */

static void ballast_path(const struct disk_image *image, char out[400])
{
    snprintf(out, 400, "%s/ballast", image->mount);
}

/* Leaves so much room, if there is more; false: somebody has taken it meanwhile. */
static bool take_space(const struct disk_image *image, uint64_t left_bytes)
{
    char path[400];
    struct statvfs status;
    struct stat ballast;
    bool taken = true;
    ballast_path(image, path);
    CHECK_EQ(statvfs(image->mount, &status), 0);
    uint64_t room = (uint64_t)status.f_bavail * status.f_frsize;
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0644);
    CHECK(fd >= 0);
    CHECK_EQ(fstat(fd, &ballast), 0);
    if (room > left_bytes) {
        taken = fallocate(fd, 0, ballast.st_size, (off_t)(room - left_bytes)) == 0;
    }
    close(fd);
    return taken;
}

static void give_space(const struct disk_image *image)
{
    char path[400];
    ballast_path(image, path);
    CHECK_EQ(unlink(path), 0);
}

struct victims {
    const struct disk_test *test;
    struct process *processes[CLUSTER_REPLICAS];
    uint32_t count;
    uint32_t stop; /* how many of them will: two stopped of three, and the last is not written to */
};

/* What a replica that goes on has given back, by merging its tables, somebody else takes: else it may manage for long.
 * Nobody takes anything of a disk that is no image: it is this machine's own. */
static bool have_stopped(void *context)
{
    const struct victims *victims = context;
    uint32_t stopped = 0;
    for (uint32_t i = 0; i < victims->count; i++) {
        if (!process_is_running(victims->processes[i])) {
            stopped++;
        } else if (victims->test->options.replicas_on_images) {
            (void)take_space(&victims->test->images[victims->processes[i]->id], LEFT_BYTES);
        }
    }
    return stopped >= victims->stop;
}

static struct victims choose(struct disk_test *test, uint32_t round)
{
    struct victims victims = {.test = test, .count = 1, .stop = 1};
    victims.processes[0] = round % 3 == 0 ? disk_leader(test) : disk_follower(test);
    if (round % 3 == 2) {
        victims.count = CLUSTER_REPLICAS;
        victims.stop = CLUSTER_REPLICAS - 1;
        for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
            victims.processes[id - 1] = cluster_find(&test->fault.cluster, 1, id);
        }
    }
    return victims;
}

/* The disk of the leader, of a follower, of all is full. */
void j14_no_space(void)
{
    struct disk_test *test = mem_calloc(1, sizeof(*test));
    disk_begin(test, "J14",
               &(struct disk_options){.replicas_on_images = true, .image_mib = IMAGE_MIB});
    for (; fault_goes_on(&test->fault) || test->fault.rounds < 3; test->fault.rounds++) {
        struct victims victims = choose(test, test->fault.rounds);
        uint64_t room = rng_below(&test->fault.rng, 2u * 1024 * 1024);
        for (uint32_t i = 0; i < victims.count; i++) {
            (void)take_space(&test->images[victims.processes[i]->id], room);
        }
        disk_fill(test, UINT64_MAX, STOP_SECONDS, have_stopped, &victims);
        for (uint32_t i = 0; i < victims.count; i++) {
            if (!process_is_running(victims.processes[i])) {
                disk_expect_stopped(test, victims.processes[i], EXIT_DISK, "space", 1);
                test->fault.kills++;
            }
        }
        if (victims.count == 1) { /* the others go on */
            fault_expect_progress(&test->fault, 20, 30);
        }
        for (uint32_t i = 0; i < victims.count; i++) {
            give_space(&test->images[victims.processes[i]->id]);
            if (!process_is_running(victims.processes[i])) {
                process_start(&test->fault.cluster, victims.processes[i]);
            }
        }
        fault_expect_progress(&test->fault, 20, 30);
        for (uint32_t i = 0; i < victims.count; i++) {
            disk_expect_caught_up(test, victims.processes[i], 30);
        }
    }
    disk_end(test);
    free(test);
}

/* ---- little room ---- */

#define ROOM_SECONDS 30.0
enum { ROOM_IMAGE_MIB = 512, MIB = 1024 * 1024 };
#define ROOM_RESERVE "--disk-reserve=16MiB"
#define ROOM_LITTLE  (12u * MIB) /* between the reserve and its half */
#define ROOM_NONE    (5u * MIB)

struct leading {
    struct disk_test *test;
    const struct process *former;
};

static bool another_leads(void *context)
{
    const struct leading *leading = context;
    return disk_leader(leading->test) != leading->former;
}

static bool put_is(struct disk_test *test, int code)
{
    struct skv_result result;
    (void)skv_append(test->filler, "room", 4, "value", 5, 1000, &result);
    return result.code == code;
}

/* What they give back meanwhile is taken, too. */
static bool is_refused(void *context)
{
    struct disk_test *test = context;
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        (void)take_space(&test->images[id], ROOM_LITTLE);
    }
    return put_is(test, SKV_NO_SPACE);
}

static bool is_done(void *context)
{
    return put_is(context, SKV_OK);
}

/* Another one leads, and clients notice nothing. */
static void fill_leaders_disk(struct disk_test *test)
{
    struct leading leading = {test, disk_leader(test)};
    const struct disk_image *image = &test->images[leading.former->id];
    CHECK(take_space(image, ROOM_LITTLE));
    CHECK(wait_until(another_leads, &leading, ROOM_SECONDS));
    fault_expect_progress(&test->fault, 20, 30);
    give_space(image);
}

struct noticing {
    const struct disk_test *test;
    const struct process *process;
};

static bool knows_that_it_is_full(void *context)
{
    const struct noticing *noticing = context;
    char path[400], line[2048];
    bool full = false;
    snprintf(path, sizeof(path), "%s/g%llu-%u.log", noticing->test->fault.cluster.dir,
             (unsigned long long)noticing->process->group, noticing->process->id);
    FILE *file = fopen(path, "re");
    CHECK(file != NULL);
    while (fgets(line, sizeof(line), file) != NULL) {
        full = strstr(line, " disk.room ") != NULL ? strstr(line, " room=none ") != NULL : full;
    }
    fclose(file);
    return full;
}

/* It stays, takes nothing more, and catches up. Its disk has filled more quickly than disks do, so it gets the time to
 * notice. */
static void fill_followers_disk(struct disk_test *test)
{
    struct process *follower = disk_follower(test);
    const struct disk_image *image = &test->images[follower->id];
    struct noticing noticing = {test, follower};
    CHECK(take_space(image, ROOM_NONE));
    CHECK(wait_until(knows_that_it_is_full, &noticing, ROOM_SECONDS));
    disk_fill(test, 64u * MIB, 60, NULL, NULL);
    give_space(image);
    disk_expect_caught_up(test, follower, ROOM_SECONDS);
}

/* Reads and deletes go on, and with room writes do. */
static void fill_all_disks(struct disk_test *test)
{
    struct skv_result result;
    CHECK(is_done(test));
    CHECK(wait_until(is_refused, test, ROOM_SECONDS));
    (void)skv_get(test->filler, "room", 4, 10000, &result);
    CHECK_EQ(result.code, SKV_OK);
    skv_result_free(&result);
    (void)skv_delete(test->filler, "room", 4, 10000, &result);
    CHECK_EQ(result.code, SKV_OK);
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        give_space(&test->images[id]);
    }
    CHECK(wait_until(is_done, test, ROOM_SECONDS));
}

/* The disk of the leader, of a follower, of all is nearly full: nobody ends, and nobody is started anew. */
void j14_little_room(void)
{
    struct disk_test *test = mem_calloc(1, sizeof(*test));
    disk_begin(test, "J14-room",
               &(struct disk_options){.replicas_on_images = true,
                                      .image_mib = ROOM_IMAGE_MIB,
                                      .reserve = ROOM_RESERVE});
    for (; fault_goes_on(&test->fault) || test->fault.rounds < 1; test->fault.rounds++) {
        fill_leaders_disk(test);
        fill_followers_disk(test);
        fill_all_disks(test);
        fault_expect_progress(&test->fault, 20, 30);
        for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
            CHECK(process_is_running(cluster_find(&test->fault.cluster, 1, id)));
        }
    }
    disk_end(test);
    free(test);
}

/* ---- errors ---- */

struct failure {
    uint32_t classes, kinds;
    int error;
    bool lags;         /* comes when the victim is sent a snapshot */
    const char *named; /* what its last words must contain */
    /* When the sync of the store's manifest fails, RocksDB takes back the table whose name it has
     * written there: on a good disk the replica may find its store incomplete, and is replaced. */
    bool may_be_lost;
};

static const struct failure failures[] = {
    {SHIM_BIT(SHIM_WAL_SEGMENT), SHIM_BIT(SHIM_WRITE), EIO, false, "log", false},
    {SHIM_BIT(SHIM_WAL_SEGMENT), SHIM_BIT(SHIM_SYNC), EIO, false, "log", false},
    {SHIM_BIT(SHIM_WAL_SEGMENT), SHIM_BIT(SHIM_WRITE), ENOSPC, false, "space", false},
    {SHIM_BIT(SHIM_WAL_BASE), SHIM_BIT(SHIM_WRITE), EIO, false, "log", false},
    {SHIM_BIT(SHIM_WAL_BASE), SHIM_BIT(SHIM_SYNC), EIO, false, "log", false},
    {SHIM_BIT(SHIM_WAL_BASE), SHIM_BIT(SHIM_RENAME), ENOSPC, false, "space", false},
    {SHIM_BIT(SHIM_WAL_DIR), SHIM_BIT(SHIM_SYNC), EIO, false, "log", false},
    {SHIM_BIT(SHIM_STATE_TABLE), SHIM_BIT(SHIM_WRITE), EIO, false, "input/output error", false},
    {SHIM_BIT(SHIM_STATE_TABLE), SHIM_BIT(SHIM_SYNC), EIO, false, "input/output error", false},
    {SHIM_BIT(SHIM_STATE_TABLE), SHIM_BIT(SHIM_WRITE), ENOSPC, false, "space", false},
    {SHIM_BIT(SHIM_STATE_MANIFEST), SHIM_BIT(SHIM_WRITE), EIO, false, "input/output error", false},
    {SHIM_BIT(SHIM_STATE_MANIFEST), SHIM_BIT(SHIM_SYNC), EIO, false, "input/output error", true},
    {SHIM_BIT(SHIM_SNAPSHOT_IN), SHIM_BIT(SHIM_WRITE), EIO, true, "snapshot", false},
    {SHIM_BIT(SHIM_SNAPSHOT_IN), SHIM_BIT(SHIM_SYNC), EIO, true, "snapshot", false},
    {SHIM_BIT(SHIM_SNAPSHOT_IN), SHIM_BIT(SHIM_WRITE), ENOSPC, true, "space", false},
    {SHIM_BIT(SHIM_SNAPSHOT_READY), SHIM_BIT(SHIM_RENAME), EIO, true, "snapshot", false},
};
enum { FAILURES = sizeof(failures) / sizeof(failures[0]) };

static uint64_t log_last_of(struct disk_test *test, const struct process *process)
{
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    process_await_status(&test->fault.cluster, process, status);
    uint64_t last = status->log_last;
    msg_status_response_deinit(status);
    free(status);
    return last;
}

static bool leader_has_cut(struct disk_test *test, uint64_t behind)
{
    struct msg_status_response *status = mem_calloc(1, sizeof(*status));
    bool cut = false;
    if (process_status(&test->fault.cluster, disk_leader(test), false, status)) {
        cut = status->log_first > behind;
        msg_status_response_deinit(status);
    }
    free(status);
    return cut;
}

/* Each kind of failing call, at a follower or at the leader. */
static void fail_one(struct disk_test *test, const struct failure *failure)
{
    bool at_leader = !failure->lags && rng_below(&test->fault.rng, 3) == 0;
    struct victims victims = {.test = test, .count = 1, .stop = 1};
    struct process *victim = at_leader ? disk_leader(test) : disk_follower(test);
    victims.processes[0] = victim;
    struct shim_order order = {.classes = failure->classes,
                               .kinds = failure->kinds,
                               .action = SHIM_FAIL_ALWAYS,
                               .error = failure->error,
                               .nth = (int64_t)rng_between(&test->fault.rng, 1, 2)};
    printf("%s at the %s: %s of class bits 0x%x, kind bits 0x%x\n", strerrorname_np(failure->error),
           at_leader ? "leader" : "follower", order.nth == 1 ? "first" : "second", failure->classes,
           failure->kinds);
    fflush(stdout);
    if (failure->lags) {
        fault_kill(&test->fault, victim);
        /* The leader's, and only now: the victim has got entries until its last moment. */
        uint64_t behind = log_last_of(test, disk_leader(test)) + 1;
        do {
            disk_fill(test, 256u * 1024, 30, NULL, NULL);
        } while (!leader_has_cut(test, behind));
        order.nth = 1;
        shim_arm(disk_shim(test, victim), 0, &order);
        process_start(&test->fault.cluster, victim);
        CHECK(wait_until(have_stopped, &victims, STOP_SECONDS));
    } else {
        shim_arm(disk_shim(test, victim), 0, &order);
        disk_fill(test, UINT64_MAX, STOP_SECONDS, have_stopped, &victims);
    }
    CHECK_CMP(shim_hits(disk_shim(test, victim), 0), >, 0);
    disk_expect_stopped(test, victim, EXIT_DISK, failure->named, 1);
    fault_expect_progress(&test->fault, 10, 30);
    shim_disarm(disk_shim(test, victim), 0);
    process_start(&test->fault.cluster, victim);
    if (failure->may_be_lost && disk_is_refused(test, victim, "/state")) {
        printf("its store is incomplete: a new one takes its place\n");
        disk_replace(test, victim);
    }
    disk_expect_caught_up(test, victim, 30);
}

/* As many as there is time for, in a drawn order; all of them with FAULT_SECONDS=120. */
void j14_errors(void)
{
    struct disk_test *test = mem_calloc(1, sizeof(*test));
    disk_begin(test, "J14-errors", &(struct disk_options){.shims = true});
    uint32_t order[FAILURES];
    for (uint32_t i = 0; i < FAILURES; i++) {
        uint32_t place = (uint32_t)rng_below(&test->fault.rng, i + 1);
        order[i] = order[place];
        order[place] = i;
    }
    for (; fault_goes_on(&test->fault); test->fault.rounds++) {
        fail_one(test, &failures[order[test->fault.rounds % FAILURES]]);
    }
    disk_end(test);
    free(test);
}
