/* Where export writes: a plain file is replaced whole or not at all, anything else is written
 * into. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shardctl/output.h"
#include <dirent.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static void write_file(const char *path, const char *text)
{
    FILE *file = fopen(path, "we");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

static void expect_file(const char *path, const char *text, mode_t mode)
{
    char found[64] = "";
    struct stat status;
    FILE *file = fopen(path, "re");
    assert_non_null(file);
    (void)fread(found, 1, sizeof(found) - 1, file);
    (void)fclose(file);
    assert_string_equal(found, text);
    assert_int_equal(lstat(path, &status), 0);
    assert_int_equal(status.st_mode & 0777, mode);
    assert_true(S_ISREG(status.st_mode));
}

static void export_to(const char *path, bool complete)
{
    struct output output;
    char why[256];
    assert_true(output_open(&output, path, why, sizeof(why)));
    assert_true(fputs("new", output.file) >= 0);
    assert_true(output_close(&output, complete, why, sizeof(why)));
}

static int count_files(void)
{
    DIR *folder = opendir(".");
    int count = 0;
    while (readdir(folder) != NULL) {
        count++;
    }
    (void)closedir(folder);
    return count - 2;
}

static void test_a_file_gets_all_or_stays_as_it_was(void **state)
{
    (void)state;
    (void)umask(027);
    write_file("old", "old");
    assert_int_equal(chmod("old", 0604), 0);
    assert_int_equal(symlink("old", "link"), 0);
    assert_int_equal(symlink("fresh", "dangling"), 0);
    export_to("old", false);
    expect_file("old", "old", 0604);
    export_to("link", true);
    expect_file("old", "new", 0600);
    export_to("dangling", true);
    expect_file("fresh", "new", 0600);
    assert_int_equal(count_files(), 4); /* no temporary one is left */
}

static void test_what_cannot_be_written_is_told(void **state)
{
    (void)state;
    struct output output;
    char why[256];
    assert_false(output_open(&output, "/nonexistent/x", why, sizeof(why)));
    assert_non_null(strstr(why, "/nonexistent/x: No such file"));
    assert_int_equal(symlink("circle", "circle"), 0);
    assert_false(output_open(&output, "circle", why, sizeof(why)));
    assert_non_null(strstr(why, "symbolic links"));
    assert_true(output_open(&output, "/dev/full", why, sizeof(why)));
    assert_true(fputs("new", output.file) >= 0);
    assert_false(output_close(&output, true, why, sizeof(why)));
    assert_non_null(strstr(why, "No space left"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_file_gets_all_or_stays_as_it_was),
        cmocka_unit_test(test_what_cannot_be_written_is_told),
    };
    char folder[] = "/tmp/test_ctl_output_XXXXXX";
    if (mkdtemp(folder) == NULL || chdir(folder) != 0) {
        return 1;
    }
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    static const char *const files[] = {"old", "link", "dangling", "fresh", "circle"};
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++) {
        (void)unlink(files[i]);
    }
    (void)rmdir(folder);
    return failed;
}
