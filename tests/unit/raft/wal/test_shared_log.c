/* The shared log's syncs, its bounds, and its behavior with failing disks and lost files. */
#include "base/log.h"
#include "base/threads/thread.h"
#include "unit/raft/wal/wal_fleet.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SHARED_SEGMENT FLEET_SHARED_DIR "/0000000000000001.wal"

enum { SMALL = (1U << FLEET_MEDIUM) | (1U << FLEET_SLOW), ONLY_FAST = 1U << FLEET_FAST };

/* The medium and the slow log have entries that are durable only in the shared log. */
static int set_up(void **state)
{
    struct fleet *fleet = mem_alloc(sizeof(*fleet));
    fleet_init(fleet);
    fleet_open_shared(fleet);
    fleet_open_logs(fleet);
    (void)fleet_round(fleet, SMALL);
    assert_int_equal(fleet_round(fleet, SMALL), 1);
    assert_int_equal(fleet_round(fleet, SMALL), 1);
    *state = fleet;
    return 0;
}

static int tear_down(void **state)
{
    fleet_deinit(*state);
    free(*state);
    return 0;
}

static void expect_survival(struct fleet *fleet)
{
    fleet_crash(fleet, FAKE_CRASH_LOSE);
    fleet_open_shared(fleet);
    fleet_open_logs(fleet);
}

static void expect_refusal(struct fleet *fleet, const char *reason)
{
    assert_int_equal(fleet_open_log(fleet, FLEET_SLOW), ERR_CORRUPT);
    assert_non_null(strstr(fleet->why, reason));
    assert_true(fleet_has_marker(fleet, FLEET_SLOW));
}

static void remove_tree(struct fleet *fleet, const char *path)
{
    assert_int_equal(fleet->vfs->remove_tree(fleet->vfs->context, path), 0);
}

static void test_shared_commit_writes_once_per_log_and_opens_nothing(void **state)
{
    struct fleet *fleet = *state;
    uint64_t open_count = fake_vfs_count(fleet->fake, FAKE_OPEN);
    uint64_t step_count = fake_vfs_step_count(fleet->fake);
    assert_int_equal(fleet_round(fleet, SMALL), 1);
    assert_int_equal(fake_vfs_count(fleet->fake, FAKE_OPEN), open_count);
    assert_int_equal(fake_vfs_step_count(fleet->fake) - step_count, 2 + 3); /* write, sync, mark */
}

static void test_shared_commit_covers_earlier_writes_up_to_a_limit(void **state)
{
    struct fleet *fleet = *state;
    assert_int_equal(fleet_write(fleet, FLEET_SLOW), 0);
    assert_int_equal(fleet_round(fleet, SMALL), 1);

    /* The large entry gets a segment of its own, and is too large to be copied. */
    fleet->logs[FLEET_FAST].entry_bytes = 300000;
    for (int i = 0; i < 2; i++) {
        assert_int_equal(fleet_write(fleet, FLEET_FAST), 0);
        assert_false(shared_log_add(fleet->shared, fleet->logs[FLEET_FAST].wal));
        assert_false(shared_log_add(fleet->shared, fleet->logs[FLEET_FAST].wal));
    }
    expect_survival(fleet);
}

static void test_shared_closed_log_is_self_contained(void **state)
{
    struct fleet *fleet = *state;
    assert_true(fleet_has_marker(fleet, FLEET_SLOW));
    fleet_close_log(fleet, FLEET_SLOW);
    fleet_crash(fleet, FAKE_CRASH_LOSE);
    remove_tree(fleet, FLEET_SHARED_DIR);
    assert_int_equal(fleet_open_log(fleet, FLEET_SLOW), 0);
}

/* The rotation finds nothing pending. The checkpoint knows only the new segment, and runs before
 * the log syncs that one. */
static void test_shared_rotation_syncs_the_old_segment(void **state)
{
    struct fleet *fleet = *state;
    for (int i = 0; i < 9; i++) {
        (void)fleet_round(fleet, 1U << FLEET_MEDIUM);
    }
    assert_int_equal(fleet_write(fleet, FLEET_MEDIUM), 0);
    assert_false(shared_log_add(fleet->shared, fleet->logs[FLEET_MEDIUM].wal));
    while (fleet_exists(fleet, SHARED_SEGMENT)) {
        (void)fleet_round(fleet, ONLY_FAST);
        shared_log_maintain(fleet->shared);
    }
    expect_survival(fleet);
}

static void test_shared_close_removes_the_directory(void **state)
{
    struct fleet *fleet = *state;
    fleet_close(fleet);
    assert_false(fleet_exists(fleet, FLEET_SHARED_DIR));
    assert_int_equal(shared_log_replay(fleet->vfs, FLEET_SHARED_DIR, fleet->why, 100), 0);
}

static void test_shared_log_missing_or_replaced_is_corruption(void **state)
{
    struct fleet *fleet = *state;
    fleet_crash(fleet, FAKE_CRASH_LOSE);
    remove_tree(fleet, FLEET_SHARED_DIR);
    expect_refusal(fleet, FLEET_SHARED_DIR " is missing");
    fleet_open_shared(fleet);
    expect_refusal(fleet, "has been replaced");
    assert_int_equal(fleet_open_log(fleet, FLEET_FAST), 0);
}

static void test_shared_log_without_its_files_is_corruption(void **state)
{
    struct fleet *fleet = *state;
    fleet_crash(fleet, FAKE_CRASH_LOSE);
    assert_int_equal(fleet->vfs->remove(fleet->vfs->context, SHARED_SEGMENT), 0);
    expect_refusal(fleet, "the segment is missing");
    assert_int_equal(fleet->vfs->remove(fleet->vfs->context, FLEET_SHARED_DIR "/base"), 0);
    expect_refusal(fleet, "the file is missing");
}

static void test_shared_log_corrupt_is_set_aside(void **state)
{
    struct fleet *fleet = *state;
    fleet_crash(fleet, FAKE_CRASH_KEEP);
    /* In the last commit, which only the mark covers. */
    assert_true(fake_vfs_flip_bit(fleet->fake, SHARED_SEGMENT, 8 * 9000ULL));
    expect_refusal(fleet, "fails its checksum");
    fleet_open_shared(fleet);
    assert_true(shared_log_is_available(fleet->shared));
    assert_true(fleet_exists(fleet, FLEET_SHARED_DIR ".corrupt/0000000000000001.wal"));
    expect_refusal(fleet, "was corrupt");
}

static void boot(struct fleet *fleet, const char *id)
{
    assert_int_equal(vfs_make_dirs(fleet->vfs, "/proc/sys/kernel/random"), 0);
    assert_int_equal(
        vfs_write_atomic(fleet->vfs, "/proc/sys/kernel/random", "boot_id", bytes_of_string(id)), 0);
}

static void test_shared_log_is_needed_only_after_a_restart_of_the_machine(void **state)
{
    struct fleet *fleet = *state;
    boot(fleet, "11111111-1111-1111-1111-111111111111\n");
    fleet_close(fleet);
    fleet_open_shared(fleet);
    fleet_open_logs(fleet);
    for (size_t i = 0; i < 3; i++) {
        (void)fleet_round(fleet, SMALL);
    }
    fleet_crash(fleet, FAKE_CRASH_KEEP);
    remove_tree(fleet, FLEET_SHARED_DIR);
    assert_true(fleet_has_marker(fleet, FLEET_MEDIUM));
    assert_int_equal(fleet_open_log(fleet, FLEET_MEDIUM), 0);
    assert_false(fleet_has_marker(fleet, FLEET_MEDIUM));
    boot(fleet, "11111111-1111-1111-1111-111111111112\n");
    expect_refusal(fleet, "is missing");
}

static void test_shared_marker_corrupt_affects_only_its_log(void **state)
{
    struct fleet *fleet = *state;
    fleet_crash(fleet, FAKE_CRASH_LOSE);
    assert_true(fake_vfs_flip_bit(fleet->fake, "/node/replicas/2/wal/shared", 8 * 25ULL));
    fleet_open_shared(fleet);
    expect_refusal(fleet, "corrupt");
    assert_int_equal(fleet_open_log(fleet, FLEET_MEDIUM), 0);
}

static void test_shared_data_directory_can_be_moved(void **state)
{
    struct fleet *fleet = *state;
    fleet_crash(fleet, FAKE_CRASH_LOSE);
    assert_int_equal(fleet->vfs->rename(fleet->vfs->context, "/node", "/edon"), 0);
    for (size_t i = 0; i < FLEET_LOG_COUNT; i++) {
        memcpy(fleet->logs[i].dir, "/edon", strlen("/edon"));
    }
    assert_int_equal(fleet_open_log(fleet, FLEET_SLOW), 0);
    fleet_close(fleet);
    assert_int_equal(shared_log_replay(fleet->vfs, "/edon//x/../shared-log/", fleet->why, 100), 0);
    assert_false(fleet_has_marker(fleet, FLEET_MEDIUM));
    fleet_open_logs(fleet);
}

static int fail_sync(void *context, struct vfs_file *file)
{
    (void)context;
    (void)file;
    return ERR_IO;
}

/* On the real file system, because the fake one has no symbolic links. */
static void test_shared_log_is_found_through_a_symbolic_link(void **state)
{
    struct fleet *fleet = *state;
    const struct vfs *vfs = vfs_system();
    char root[] = "/tmp/shared-log-XXXXXX";
    char dir[FLEET_DIR_BYTES];
    char link[FLEET_DIR_BYTES];
    fleet_close(fleet);
    assert_non_null(mkdtemp(root));
    struct fleet_log *log = &fleet->logs[FLEET_FAST];
    (void)snprintf(log->dir, sizeof(log->dir), "%s/node/replica/wal", root);
    (void)snprintf(dir, sizeof(dir), "%s/node/shared-log", root);
    (void)snprintf(link, sizeof(link), "%s/link", root);
    assert_int_equal(vfs_make_dirs(vfs, log->dir), 0);
    assert_int_equal(symlink(log->dir, link), 0);

    /* A sync that fails leaves the marker, as a crash would. */
    struct vfs failing = *vfs;
    fleet->vfs = &failing;
    const struct shared_log_options options = {
        .dir = dir, .segment_bytes = 64 * 1024ULL, .has_no_thread = true};
    assert_int_equal(shared_log_open(&options, &fleet->shared, fleet->why, sizeof(fleet->why)), 0);
    assert_int_equal(fleet_open_log(fleet, FLEET_FAST), 0);
    (void)fleet_round(fleet, ONLY_FAST);
    (void)fleet_round(fleet, ONLY_FAST);
    failing.sync = fail_sync;
    fleet_close(fleet);
    fleet->vfs = vfs;
    assert_true(fleet_has_marker(fleet, FLEET_FAST));

    (void)snprintf(log->dir, sizeof(log->dir), "%s", link);
    assert_int_equal(fleet_open_log(fleet, FLEET_FAST), 0);
    assert_false(fleet_has_marker(fleet, FLEET_FAST));
    fleet_close(fleet);
    remove_tree(fleet, root);
}

/* The worst case: the new log draws the same salt, and the old one's member file is still there. */
static void test_shared_wiped_log_gets_no_old_records(void **state)
{
    struct fleet *fleet = *state;
    struct fleet_log *log = &fleet->logs[FLEET_SLOW];
    fake_vfs_fail(fleet->fake, FAKE_REMOVE, 2, ERR_IO);
    fleet_close_log(fleet, FLEET_SLOW);
    assert_int_equal(fake_vfs_fault_count(fleet->fake), 1);
    remove_tree(fleet, log->dir);
    assert_int_equal(vfs_make_dirs(fleet->vfs, log->dir), 0);
    log->term++;
    log->written = 0;
    log->acknowledged = 0;
    fleet->seed--;
    assert_int_equal(fleet_open_log(fleet, FLEET_SLOW), 0);
    (void)fleet_round(fleet, SMALL);
    assert_int_equal(fleet_round(fleet, SMALL), 1);
    expect_survival(fleet);
}

static void test_shared_log_write_error_makes_logs_sync_themselves(void **state)
{
    struct fleet *fleet = *state;
    fake_vfs_fail(fleet->fake, FAKE_WRITE, 3, ERR_NO_SPACE);
    assert_int_equal(fleet_round(fleet, 1U << FLEET_SLOW), 1); /* the mark fails */
    assert_false(shared_log_is_available(fleet->shared));
    expect_survival(fleet);

    (void)fleet_round(fleet, SMALL);
    assert_int_equal(fleet_round(fleet, SMALL), 1);
    fake_vfs_fail(fleet->fake, FAKE_WRITE, 2, ERR_NO_SPACE);
    assert_int_equal(fleet_round(fleet, 1U << FLEET_MEDIUM), 1); /* the commit fails */
    assert_false(shared_log_is_available(fleet->shared));
    assert_int_equal(fleet->logs[FLEET_MEDIUM].acknowledged, fleet->logs[FLEET_MEDIUM].written);
    assert_int_equal(fleet->fatal_count, 0);
    expect_survival(fleet);
}

static void test_shared_log_opens_disabled_on_a_full_disk(void **state)
{
    struct fleet *fleet = *state;
    fleet_close(fleet);
    fleet_open_logs(fleet);
    fake_vfs_set_space(fleet->fake, fake_vfs_space_used(fleet->fake));
    fleet_open_shared(fleet);
    assert_false(shared_log_is_available(fleet->shared));
    shared_log_maintain(fleet->shared);
    assert_int_equal(fleet_round(fleet, SMALL), 2);
    expect_survival(fleet);
}

static void test_shared_log_kept_if_its_replay_fails(void **state)
{
    struct fleet *fleet = *state;
    fleet_crash(fleet, FAKE_CRASH_LOSE);
    fake_vfs_fail(fleet->fake, FAKE_SYNC, 1, ERR_IO);
    fleet_open_shared(fleet);
    assert_false(shared_log_is_available(fleet->shared));
    fleet_close(fleet);
    fleet_open_logs(fleet);
    expect_survival(fleet);
}

static void test_shared_failed_write_of_a_log_affects_no_other(void **state)
{
    struct fleet *fleet = *state;
    fake_vfs_fail(fleet->fake, FAKE_WRITE, 1, ERR_NO_SPACE);
    assert_int_equal(fleet_write(fleet, FLEET_SLOW), ERR_NO_SPACE);
    fleet_close_log(fleet, FLEET_SLOW);
    assert_false(fleet_has_marker(fleet, FLEET_SLOW));
    assert_true(shared_log_is_available(fleet->shared));
    expect_survival(fleet);
}

static void test_shared_failed_sync_of_a_log_is_repaired_on_reopening(void **state)
{
    struct fleet *fleet = *state;
    assert_int_equal(fleet_write(fleet, FLEET_MEDIUM), 0);
    fake_vfs_fail(fleet->fake, FAKE_SYNC, 1, ERR_IO);
    assert_int_equal(wal_sync(fleet->logs[FLEET_MEDIUM].wal), ERR_IO);
    fleet_close_log(fleet, FLEET_MEDIUM);
    for (int i = 0; i < 30; i++) {
        (void)fleet_round(fleet, ONLY_FAST);
        shared_log_maintain(fleet->shared);
    }
    assert_int_equal(fleet_open_log(fleet, FLEET_MEDIUM), 0);
    (void)fleet_round(fleet, SMALL);
    assert_int_equal(fleet->fatal_count, 0);
    expect_survival(fleet);
}

static void fill_shared_log(struct fleet *fleet)
{
    for (int i = 0; shared_log_is_available(fleet->shared); i++) {
        assert_true(i < 100);
        (void)fleet_round(fleet, ONLY_FAST);
    }
}

static void test_shared_failed_checkpoint_is_fatal_and_keeps_the_records(void **state)
{
    struct fleet *fleet = *state;
    fill_shared_log(fleet);
    fake_vfs_fail(fleet->fake, FAKE_SYNC, 1, ERR_IO);
    shared_log_maintain(fleet->shared);
    shared_log_maintain(fleet->shared);
    assert_int_equal(fleet->fatal_count, 1);
    fleet_close(fleet);
    assert_true(fleet_exists(fleet, SHARED_SEGMENT));
    expect_survival(fleet);
}

static void count_segment(void *context, const char *name)
{
    *(size_t *)context += strstr(name, ".wal") != NULL || strstr(name, ".spare") != NULL;
}

static size_t segment_count(struct fleet *fleet)
{
    size_t count = 0;
    assert_int_equal(fleet->vfs->list(fleet->vfs->context, FLEET_SHARED_DIR, count_segment, &count),
                     0);
    return count;
}

static void test_shared_log_is_bounded_despite_idle_logs(void **state)
{
    struct fleet *fleet = *state;
    for (int i = 0; i < 100; i++) {
        (void)fleet_round(fleet, ONLY_FAST);
        shared_log_maintain(fleet->shared);
        assert_true(shared_log_is_available(fleet->shared));
        assert_true(segment_count(fleet) <= SHARED_LOG_CHECKPOINT_SEGMENTS + 2);
    }
    assert_false(fleet_exists(fleet, SHARED_SEGMENT));
    expect_survival(fleet);
}

static void test_shared_log_is_bounded_without_checkpoints(void **state)
{
    struct fleet *fleet = *state;
    fill_shared_log(fleet);
    assert_int_equal(fleet_round(fleet, SMALL), 2);
    assert_int_equal(segment_count(fleet), SHARED_LOG_SEGMENTS_MAX);
    shared_log_maintain(fleet->shared);
    assert_int_equal(fleet_round(fleet, SMALL), 1);
    expect_survival(fleet);
}

static void *sync_and_close(void *context)
{
    struct fleet *fleet = context;
    struct fleet_log *log = &fleet->logs[FLEET_MEDIUM];
    for (int i = 0; i < 20 && fleet_write(fleet, FLEET_MEDIUM) == 0 && wal_sync(log->wal) == 0;
         i++) {
        log->acknowledged = log->written;
    }
    fleet_close_log(fleet, FLEET_MEDIUM);
    return NULL;
}

static void test_shared_commits_run_beside_checkpoints_syncs_and_closes(void **state)
{
    struct fleet *fleet = *state;
    fleet_close(fleet);
    const struct shared_log_options options = {
        .vfs = fleet->vfs, .dir = FLEET_SHARED_DIR, .segment_bytes = 64 * 1024ULL};
    assert_int_equal(shared_log_open(&options, &fleet->shared, fleet->why, sizeof(fleet->why)), 0);
    fleet_open_logs(fleet);
    (void)fleet_round(fleet, FLEET_ALL);
    (void)fleet_round(fleet, FLEET_ALL);
    pthread_t thread;
    assert_int_equal(thread_start(&thread, "other", sync_and_close, fleet), 0);
    for (int i = 0; i < 150; i++) {
        (void)fleet_round(fleet, FLEET_ALL & ~(1U << FLEET_MEDIUM));
    }
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(fleet->logs[FLEET_MEDIUM].acknowledged, 3 + 2 + 20);
    assert_int_equal(fleet->logs[FLEET_SLOW].acknowledged, 3 + 2 + 150);
    expect_survival(fleet);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_shared_commit_writes_once_per_log_and_opens_nothing),
        TEST(test_shared_commit_covers_earlier_writes_up_to_a_limit),
        TEST(test_shared_closed_log_is_self_contained),
        TEST(test_shared_rotation_syncs_the_old_segment),
        TEST(test_shared_close_removes_the_directory),
        TEST(test_shared_log_missing_or_replaced_is_corruption),
        TEST(test_shared_log_without_its_files_is_corruption),
        TEST(test_shared_log_corrupt_is_set_aside),
        TEST(test_shared_log_is_needed_only_after_a_restart_of_the_machine),
        TEST(test_shared_marker_corrupt_affects_only_its_log),
        TEST(test_shared_data_directory_can_be_moved),
        TEST(test_shared_log_is_found_through_a_symbolic_link),
        TEST(test_shared_wiped_log_gets_no_old_records),
        TEST(test_shared_log_write_error_makes_logs_sync_themselves),
        TEST(test_shared_log_opens_disabled_on_a_full_disk),
        TEST(test_shared_log_kept_if_its_replay_fails),
        TEST(test_shared_failed_write_of_a_log_affects_no_other),
        TEST(test_shared_failed_sync_of_a_log_is_repaired_on_reopening),
        TEST(test_shared_failed_checkpoint_is_fatal_and_keeps_the_records),
        TEST(test_shared_log_is_bounded_despite_idle_logs),
        TEST(test_shared_log_is_bounded_without_checkpoints),
        TEST(test_shared_commits_run_beside_checkpoints_syncs_and_closes),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
