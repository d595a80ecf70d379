/* Words of other tools, and words behind --. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shardctl/ctl.h"
#include "shardctl/words.h"
#include <stdlib.h>
#include <string.h>

enum { WORDS_MAX = 12 };

static const char *text;
static bool json;
static const struct flag flags[] = {
    {"controllers", FLAG_STRING, &text, 0, 0, false, NULL, NULL, ""},
    {"prefix", FLAG_STRING, &text, 0, 0, false, NULL, NULL, ""},
    {"json", FLAG_BOOL, &json, 0, 0, false, NULL, NULL, ""},
    {"output", FLAG_STRING, &text, 0, 0, false, NULL, NULL, ""},
};

/* Words between blanks, as main() gets them; `with_output`: the command has that flag. NULL as what
 * is wanted: refused. */
static void expect(bool with_output, const char *given, const char *wanted)
{
    char copy[256];
    char message[256];
    char *argv[WORDS_MAX + 1] = {copy};
    char **out = NULL;
    int argc = 0;
    int count = 0;
    struct buf joined = {0};
    (void)snprintf(copy, sizeof(copy), "shardctl %s", given);
    for (char *word = strtok(copy, " "); word != NULL; word = strtok(NULL, " ")) {
        argv[argc++] = word;
    }
    size_t flag_count = sizeof(flags) / sizeof(flags[0]) - (with_output ? 0 : 1);
    int error =
        words_translate(flags, flag_count, argc, argv, &out, &count, message, sizeof(message));
    assert_int_equal(error, wanted != NULL ? 0 : ERR_INVALID);
    for (int i = 1; i < count; i++) {
        buf_printf(&joined, "%s%s", i > 1 ? " " : "", out[i]);
    }
    buf_append(&joined, "", 1);
    assert_string_equal((const char *)joined.data, wanted != NULL ? wanted : "");
    buf_deinit(&joined);
    free(out);
}

static void test_flags_of_other_tools_are_translated(void **state)
{
    (void)state;
    expect(false, "a --endpoints x b", "a --controllers x b");
    expect(false, "--endpoints=x", "--controllers x");
    expect(false, "a -w json", "a --json");
    expect(false, "-ojson a", "--json a");
    expect(false, "--write-out=table a", "a");
    expect(false, "--output json", "--json");
    expect(true, "--output json", "--output json");
    expect(true, "-o file", "--output file");
    expect(false, "-o yaml", NULL);
}

static void test_what_is_no_flag_stays_as_it_is(void **state)
{
    (void)state;
    expect(false, "--prefix -w json", "--prefix -w json");
    expect(false, "--json -w json", "--json --json");
    expect(false, "-- -w json --endpoints x", "-- -w json --endpoints x");
    expect(false, "-x -wide - --jsonx", "-x -wide - --jsonx");
}

static void test_a_word_behind_dashes_is_known(void **state)
{
    (void)state;
    char *argv[] = {(char[]){"shardctl"}, (char[]){"-"}, (char[]){"--"}, (char[]){"-"}};
    assert_false(ctl_is_behind_dashes(4, argv, argv[1]));
    assert_true(ctl_is_behind_dashes(4, argv, argv[3]));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_flags_of_other_tools_are_translated),
        cmocka_unit_test(test_what_is_no_flag_stays_as_it_is),
        cmocka_unit_test(test_a_word_behind_dashes_is_known),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
