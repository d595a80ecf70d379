/* Untrusted bytes on a terminal and in a log. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/log.h"
#include "base/log/log_format.h"
#include "base/terminal/escape.h"

#include <stdio.h>
#include <string.h>

/* NOLINTBEGIN(misc-misleading-bidirectional): such characters are the input of these tests */

#define HOSTILE "\x1b[2J\xc2\x9b\x9b\xe2\x80\xae"

static void expect_escaped(const char *text, const char *wanted)
{
    struct buf out = {0};
    escape_append(&out, bytes_of_string(text));
    buf_append(&out, "", 1);
    assert_string_equal((const char *)out.data, wanted);
    buf_deinit(&out);
}

static void test_escape_printable_text_is_unchanged(void **state)
{
    (void)state;
    const char *text = "a\\ ~\xc2\xa0\xc3\xa4\xd7\x90\xe2\x80\x8d\xf0\x9f\x98\x80";
    expect_escaped(text, text);
}

static void test_escape_controls_and_invalid_utf8_are_replaced(void **state)
{
    (void)state;
    expect_escaped("\n\r\t\x7f", "\\x0a\\x0d\\x09\\x7f");
    expect_escaped(HOSTILE, "\\x1b[2J\\u009b\\x9b\\u202e");
    expect_escaped("\xe2\x81\xa6\xe2\x80\xa8\xd8\x9c", "\\u2066\\u2028\\u061c");
    expect_escaped("\xc0\x9b", "\\xc0\\x9b");                   /* overlong */
    expect_escaped("\xed\xa0\x80", "\\xed\\xa0\\x80");          /* a surrogate */
    expect_escaped("\xf4\x90\x80\x80", "\\xf4\\x90\\x80\\x80"); /* above U+10FFFF */
    expect_escaped("\xe2\x80", "\\xe2\\x80");                   /* truncated */
}

static void keep_line(void *context, const char *line)
{
    buf_printf(context, "%s", line);
}

static void test_escape_applies_to_every_log_format(void **state)
{
    (void)state;
    struct buf line = {0};
    log_set_sink(keep_line, &line);
    log_event(LOG_ERROR, "test", "name=%s", HOSTILE);
    log_set_sink(NULL, NULL);
    assert_non_null(strstr((const char *)line.data, "name=\\x1b[2J\\u009b\\x9b\\u202e"));
    buf_deinit(&line);

    const struct log_record record = {"", "error", "", "test", "name=" HOSTILE, LOG_ERROR};
    char json[512] = "";
    char journal[512] = "";
    (void)log_format_json(&record, json, sizeof(json) - 1);
    (void)log_format_journal(&record, journal, sizeof(journal) - 1);
    assert_non_null(strstr(json, "\"\\u001b[2J\\u009b\\u009b\\u202e\""));
    assert_non_null(strstr(journal, "SHARDKV_NAME= [2J\\u009b\\x9b\\u202e\n"));
}

/* NOLINTEND(misc-misleading-bidirectional) */

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_escape_printable_text_is_unchanged),
        cmocka_unit_test(test_escape_controls_and_invalid_utf8_are_replaced),
        cmocka_unit_test(test_escape_applies_to_every_log_format),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
