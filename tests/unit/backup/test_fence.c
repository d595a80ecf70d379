/* The fence of a directory. A forked process with its own file offsets stands for a cloned machine. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/files/catalog.h"
#include "backup/storage/fence.h"
#include "base/assert.h"
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define SHARD    "backup/shard-00000.rows"
#define MANIFEST "backup/manifest"
enum { FDS_MAX = 64 };

static char directory[256];
static const struct place_ops *folder_ops;
static int steps_left; /* until the process is cloned */
static pid_t clone_pid;
static const char *content = "original";

static void keep_lease(void)
{
}

static struct place *start_runner(struct fence *fence)
{
    char why[BACKUP_WHY_BYTES];
    struct place *place = place_folder_open(directory, false, why, sizeof(why));
    *fence = (struct fence){.check_lease = keep_lease, .mutex = PTHREAD_MUTEX_INITIALIZER};
    place->fence = fence;
    (void)place->ops->make_folder(place, JOURNAL_FOLDER);
    (void)place->ops->make_folder(place, "backup");
    assert_true(fence_acquire(place));
    return place;
}

static void unshare_offsets(void)
{
    for (int fd = STDERR_FILENO + 1; fd < FDS_MAX; fd++) {
        struct stat status;
        char path[32];
        if (fstat(fd, &status) == 0 && status.st_mode == (S_IFREG | 0600)) {
            (void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
            int copy = open(path, O_WRONLY | O_CLOEXEC);
            ASSERT(copy >= 0);
            (void)lseek(copy, lseek(fd, 0, SEEK_CUR), SEEK_SET);
            (void)dup2(copy, fd);
            (void)close(copy);
        }
    }
}

static void step(void)
{
    if (steps_left-- != 0) {
        return;
    }
    clone_pid = fork();
    assert_true(clone_pid >= 0);
    if (clone_pid == 0) {
        unshare_offsets();
        content = "clone";
        (void)raise(SIGSTOP);
    } else {
        assert_int_equal(waitpid(clone_pid, NULL, WUNTRACED), clone_pid);
    }
}

static bool swap_with_steps(struct place *place, const char *from, const char *to)
{
    step();
    bool good = folder_ops->swap_token(place, from, to);
    step();
    return good;
}

static bool write_shard(struct place *place)
{
    const struct place_ops *ops = place->ops;
    struct place_sink *sink = ops->write_open(place, SHARD);
    step();
    bool good = sink != NULL && ops->write(sink, bytes_of_string(content)) && ops->sync(sink) &&
                ops->write(sink, bytes_of_string(content));
    return sink != NULL && ops->write_close(sink, good) && good;
}

/* Writes the shard twice, as after a lost snapshot. */
static bool take_backup(struct place *place)
{
    bool good = write_shard(place);
    return good && write_shard(place) &&
           place->ops->seal(place, MANIFEST, bytes_of_string(content));
}

static void assert_backup(struct place *place)
{
    struct buf found = {0};
    assert_true(place_read_all(place, SHARD, 100, &found));
    assert_true(place_read_all(place, MANIFEST, 100, &found));
    buf_append(&found, "", 1);
    assert_string_equal((const char *)found.data, "originaloriginaloriginal");
    buf_deinit(&found);
}

static void test_fence_clone_from_any_step_changes_nothing(void **state)
{
    (void)state;
    steps_left = -1;
    for (int steps = 0; steps_left < 0; steps++) {
        struct fence fence;
        struct place *place = start_runner(&fence);
        struct place_ops ops = *place->ops;
        folder_ops = place->ops;
        ops.swap_token = swap_with_steps;
        place->ops = &ops;
        steps_left = steps;
        clone_pid = -1;
        bool good = take_backup(place);
        if (clone_pid == 0) {
            _exit(!good && backup_remove(place, "backup"));
        }
        place->ops = folder_ops;
        good = good && fence_advance(place); /* as the journal does */
        int status = 0;
        if (clone_pid > 0) {
            assert_int_equal(kill(clone_pid, SIGCONT), 0);
            assert_int_equal(waitpid(clone_pid, &status, 0), clone_pid);
        }
        assert_true(good);
        assert_int_equal(status, 0);
        assert_backup(place);
        place_close(place);
    }
}

static void test_fence_former_runner_changes_nothing(void **state)
{
    (void)state;
    struct fence fences[2];
    steps_left = -1;
    struct place *former = start_runner(&fences[0]);
    struct place_sink *sink = former->ops->write_open(former, JOURNAL_FOLDER "/1.log");
    assert_true(former->ops->write(sink, bytes_of_string("late")));
    struct place *current = start_runner(&fences[1]);
    assert_true(take_backup(current));

    assert_false(former->ops->write_close(sink, true));
    assert_false(write_shard(former));
    assert_false(former->ops->seal(former, MANIFEST, bytes_of_string("late")));
    assert_false(backup_remove(former, "backup"));
    assert_backup(current);
    place_close(former);
    place_close(current);
}

static int set_up(void **state)
{
    (void)state;
    const char *base = getenv("TMPDIR");
    (void)snprintf(directory, sizeof(directory), "%s/shardkv-fence-XXXXXX",
                   base != NULL ? base : "/tmp");
    return mkdtemp(directory) == NULL;
}

static int remove_entry(const char *path, const struct stat *status, int kind, struct FTW *walk)
{
    (void)status;
    (void)kind;
    (void)walk;
    return remove(path);
}

static int tear_down(void **state)
{
    (void)state;
    return nftw(directory, remove_entry, FDS_MAX, FTW_DEPTH | FTW_PHYS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_fence_clone_from_any_step_changes_nothing),
        cmocka_unit_test(test_fence_former_runner_changes_nothing),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
