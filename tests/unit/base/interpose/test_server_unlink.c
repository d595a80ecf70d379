/* Tables are freed a piece at a time, and only when nobody can read them any more (base/interpose/server_unlink.h). */
#include "base/interpose/server_unlink.h"

#include "base/clock.h"
#include "base/vfs/vfs.h"

#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { FILE_BYTES = 4 * SERVER_UNLINK_PIECE_BYTES };

static char dir[] = "/tmp/shardkv-unlink-XXXXXX";

/* Gives a descriptor that tells the file's size, and does not count as having it open. */
static int make(const char *name)
{
    int file = open(name, O_WRONLY | O_CREAT | O_EXCL, 0600);
    assert_int_equal(ftruncate(file, FILE_BYTES), 0);
    assert_int_equal(close(file), 0);
    return open(name, O_PATH);
}

static off_t size_of(int file)
{
    struct stat status;
    assert_int_equal(fstat(file, &status), 0);
    return status.st_size;
}

/* Files take their turns, so all that were deleted before it are done with, too. */
static void see_a_table_shrink(void)
{
    int file = make("last.sst");
    assert_int_equal(unlink("last.sst"), 0);
    assert_int_equal(access("last.sst", F_OK), -1);
    uint64_t deadline_ns = clock_now_ns(clock_system()) + 30 * NS_PER_S;
    while (size_of(file) > SERVER_UNLINK_PIECE_BYTES) {
        assert_true(clock_now_ns(clock_system()) < deadline_ns);
        usleep(1000);
    }
    close(file);
}

static void expect_whole_after_unlink(const char *name, int file)
{
    assert_int_equal(unlink(name), 0);
    see_a_table_shrink();
    assert_int_equal(size_of(file), FILE_BYTES);
    close(file);
}

static void test_unlink_of_a_table_in_a_snapshot_leaves_that_whole(void **state)
{
    (void)state;
    int file = make("1.sst");
    assert_int_equal(link("1.sst", "snapshot.sst"), 0);
    expect_whole_after_unlink("1.sst", file);
}

static void test_unlink_of_a_table_that_is_read_leaves_it_whole(void **state)
{
    (void)state;
    close(make("2.sst"));
    expect_whole_after_unlink("2.sst", open("2.sst", O_RDONLY));
}

static void test_unlink_of_other_files_is_as_ever(void **state)
{
    (void)state;
    expect_whole_after_unlink("3.wal", make("3.wal"));
    assert_int_equal(unlink("absent.sst"), -1);
    assert_int_equal(errno, ENOENT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_unlink_of_a_table_in_a_snapshot_leaves_that_whole),
        cmocka_unit_test(test_unlink_of_a_table_that_is_read_leaves_it_whole),
        cmocka_unit_test(test_unlink_of_other_files_is_as_ever),
    };
    if (mkdtemp(dir) == NULL || chdir(dir) != 0) {
        return 1;
    }
    server_unlink_gently(0);
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    return vfs_system()->remove_tree(vfs_system()->context, dir) != 0 || failed != 0;
}
