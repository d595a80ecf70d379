/* mapreduce/folder.h: what workers leave behind. */
#include "mapreduce/folder.h"
#include "support/base_test.h"

#include <stdio.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

static bool is_there(const char *path)
{
    struct stat stat;
    return lstat(path, &stat) == 0;
}

/* In a process of its own, which ends as if it had been killed. */
static void leave_one(const char *parent)
{
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        char path[FOLDER_PATH_BYTES], inner[FOLDER_PATH_BYTES + 8];
        bool made = folder_create(parent, path) == 0;
        (void)snprintf(inner, sizeof(inner), "%s/job", path);
        _exit(made && mkdir(inner, 0700) == 0 ? 0 : 1);
    }
    int status;
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
}

static void test_only_folders_of_workers_that_are_gone_are_deleted(void **state)
{
    char parent[] = "/tmp/test_folder.XXXXXX", first[FOLDER_PATH_BYTES], second[FOLDER_PATH_BYTES];
    char other[64], command[128];
    (void)state;
    assert_non_null(mkdtemp(parent));
    (void)snprintf(other, sizeof(other), "%s/shardkv-worker.notes", parent); /* it has no lock */
    assert_int_equal(mkdir(other, 0700), 0);
    assert_int_equal(folder_create(parent, first), 0);
    leave_one(parent);
    assert_int_equal(folder_create(parent, second), 0);
    assert_true(is_there(first));
    assert_true(is_there(second));
    assert_true(is_there(other));
    (void)snprintf(command, sizeof(command), "test \"$(ls %s | wc -l)\" = 3", parent);
    assert_int_equal(system(command), 0);
    assert_true(folder_delete(first));
    assert_true(folder_delete(first)); /* it is gone already */
    assert_true(folder_delete(parent));
    assert_false(is_there(parent));
}

static void test_a_parent_that_is_not_there_is_an_error(void **state)
{
    char path[FOLDER_PATH_BYTES];
    (void)state;
    assert_int_equal(folder_create("/nonexistent", path), -1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_folders_of_workers_that_are_gone_are_deleted),
        cmocka_unit_test(test_a_parent_that_is_not_there_is_an_error),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
