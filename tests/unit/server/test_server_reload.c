/* What SIGHUP does with changed settings. */
#include "support/base_test.h"

#include "base/log.h"
#include "server/server_reload.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct log_text {
    char text[4096];
};

static void keep(void *context, const char *line)
{
    struct log_text *log = context;
    size_t size = strlen(log->text);
    snprintf(log->text + size, sizeof(log->text) - size, "%s\n", strchr(line, ' ') + 1);
}

static void write_file(const char *path, const char *text)
{
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

static void test_reload_takes_the_level_and_names_the_rest(void **state)
{
    (void)state;
    char path[] = "/tmp/shardkv-reload-XXXXXX";
    int file = mkstemp(path);
    assert_true(file >= 0);
    close(file);
    const char *level = "info";
    const char *listen = "a:1";
    uint64_t threads = 1;
    bool lease = false;
    struct flag_file config = {0};
    const struct flag rows[] = {
        {"config", FLAG_STRING, &config.path, 0, 0, false, NULL, "FILE", "a file"},
        {"check", FLAG_BOOL, &config.check, 0, 0, false, NULL, NULL, "only look"},
        {"log-level", FLAG_STRING, &level, 0, 0, false, NULL, "WORD", "a level"},
        {"listen", FLAG_STRING, &listen, 0, 0, false, NULL, "ADDR", "an address"},
        {"threads", FLAG_UINT, &threads, 1, 16, false, NULL, "N", "a number"},
        {"lease", FLAG_BOOL, &lease, 0, 0, false, NULL, NULL, "a switch"},
    };
    const size_t count = sizeof(rows) / sizeof(rows[0]);
    const struct server_program program = {.name = "program"};
    char *argv[] = {"program", "--config", path, "--threads=1", NULL};
    struct server server = {.program = &program, .argc = 4, .argv = argv};
    static struct log_text log;
    log_set_sink(keep, &log);

    write_file(path, "log-level = debug\nlisten = a:1\nthreads = 5\n");
    server_reload(&server, rows, count);
    assert_string_equal(log.text,
                        "info reload.done log_level=debug\n"); /* the command line has threads */
    assert_true(log_enabled(LOG_DEBUG));

    log.text[0] = '\0';
    write_file(path, "listen = b:2\nlease = true\n");
    server_reload(&server, rows, count);
    assert_string_equal(log.text, "info reload.done log_level=info\n"
                                  "warn reload.needs_a_restart flag=--listen\n"
                                  "warn reload.needs_a_restart flag=--lease\n");
    assert_false(log_enabled(LOG_DEBUG));

    const char *const wrong[] = {"log-level = loud\n", "threads = 99\nlog-level = debug\n", "x\n"};
    for (size_t i = 0; i < sizeof(wrong) / sizeof(wrong[0]); i++) {
        log.text[0] = '\0';
        write_file(path, wrong[i]);
        server_reload(&server, rows, count);
        assert_non_null(strstr(log.text, "error reload.refused why="));
        assert_null(strstr(log.text, "reload.done"));
        assert_false(log_enabled(LOG_DEBUG));
    }
    log.text[0] = '\0';
    assert_int_equal(unlink(path), 0);
    server_reload(&server, rows, count);
    assert_non_null(strstr(log.text, path));

    /* What is in use stays as it was. */
    assert_string_equal(listen, "a:1");
    assert_int_equal(threads, 1);
    assert_false(lease);
    log_set_sink(NULL, NULL);
}

static int apply_even(void *applied, uint64_t value, char *why, size_t why_size)
{
    if (value % 2 != 0) {
        snprintf(why, why_size, "odd");
        return ERR_INVALID;
    }
    *(uint64_t *)applied = value;
    return 0;
}

static void test_reload_applies_a_live_flag_when_it_changes(void **state)
{
    (void)state;
    char path[] = "/tmp/shardkv-reload-XXXXXX";
    assert_int_equal(close(mkstemp(path)), 0);
    uint64_t size = 2;
    uint64_t applied = 2;
    struct flag_file config = {0};
    const struct flag rows[] = {
        {"config", FLAG_STRING, &config.path, 0, 0, false, NULL, "FILE", "a file"},
        {"check", FLAG_BOOL, &config.check, 0, 0, false, NULL, NULL, "only look"},
        {"size", FLAG_UINT, &size, 0, 16, false, NULL, "N", "a number"},
    };
    const struct server_program program = {.name = "program"};
    char *argv[] = {"program", "--config", path, NULL};
    struct server server = {.program = &program, .argc = 3, .argv = argv};
    server_reload_add(&server, (struct server_live_flag){"size", apply_even, &applied});
    const struct {
        const char *file, *log;
        uint64_t value;
    } steps[] = {
        {"size = 4\n", "info reload.applied flag=--size value=4\n", 4},
        {"size = 4\n", "", 4},
        {"size = 5\n", "error reload.refused why=\"odd\"\n", 4},
        {"", "info reload.applied flag=--size value=0\n", 0},
    };
    static struct log_text log;
    log_set_sink(keep, &log);
    for (size_t i = 0; i < sizeof(steps) / sizeof(steps[0]); i++) {
        log.text[0] = '\0';
        write_file(path, steps[i].file);
        server_reload(&server, rows, sizeof(rows) / sizeof(rows[0]));
        assert_string_equal(log.text, steps[i].log);
        assert_int_equal(applied, steps[i].value);
        assert_int_equal(size, steps[i].value);
    }
    log_set_sink(NULL, NULL);
    assert_int_equal(unlink(path), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_reload_takes_the_level_and_names_the_rest),
        cmocka_unit_test(test_reload_applies_a_live_flag_when_it_changes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
