/* Config files: what a line may be, what is stronger, and what a person is told about a mistake. */
#include "support/keywords.h"
#include "support/base_test.h"

#include "base/clock.h"
#include "base/flags/flags.h"

#include <stdio.h>

static struct settings {
    struct flag_file file;
    bool tls;
    uint64_t group;
    const char *cluster;
    const char *listen;
    uint64_t timeout_ns;
    const char *data;
    const char *token;
} settings;

static const struct flag flag_rows[] = {
    {.name = "config", .kind = FLAG_STRING, .value = &settings.file.path, .help = "The file."},
    {.name = "check", .kind = FLAG_BOOL, .value = &settings.file.check, .help = "Only look."},
    {.name = "tls", .kind = FLAG_BOOL, .value = &settings.tls, .help = "Whether to encrypt."},
    {.name = "group",
     .kind = FLAG_UINT,
     .value = &settings.group,
     .min = 1,
     .max = 100,
     .required = true,
     .environment = "SKVT_GROUP",
     .help = "The group."},
    {.name = "cluster", .kind = FLAG_STRING, .value = &settings.cluster, .help = "The name."},
    {.name = "listen", .kind = FLAG_STRING, .value = &settings.listen, .help = "Where."},
    {.name = "listen-timeout",
     .kind = FLAG_DURATION,
     .value = &settings.timeout_ns,
     .help = "How long."},
    {"data", FLAG_STRING, &settings.data, 0, 0, false, "SKVT_DATA", "DIR", "Where."},
    {"token", FLAG_STRING, &settings.token, 0, 0, false, NULL, "SECRET", "To join."},
};
static const struct flag_set flag_table = {
    .program = "shardkv",
    .summary = "a replica",
    .usage = "",
    .flags = flag_rows,
    .count = sizeof(flag_rows) / sizeof(flag_rows[0]),
    .file = &settings.file,
};

static char path[] = "/tmp/test_flags_file-XXXXXX";
static char message[512];

static void write_file(const char *text, size_t size)
{
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_int_equal(fwrite(text, 1, size, file), size);
    assert_int_equal(fclose(file), 0);
}

/* With the file, and one more argument unless it is NULL. */
static int parse(const char *text, const char *argument)
{
    char *argv[] = {"shardkv", "--config", path, (char *)(uintptr_t)argument};
    char *words[4];
    int word_count;
    write_file(text, strlen(text));
    flag_file_deinit(&settings.file);
    settings = (struct settings){.group = 7};
    return flags_parse(&flag_table, argument == NULL ? 3 : 4, argv, words, &word_count, message,
                       sizeof(message));
}

static int begin(void **state)
{
    (void)state;
    unsetenv("SKVT_GROUP");
    unsetenv("SKVT_DATA");
    return 0;
}

static int end(void **state)
{
    (void)state;
    flag_file_deinit(&settings.file);
    return 0;
}

static void test_flags_file_each_kind_is_read(void **state)
{
    (void)state;
    assert_int_equal(parse("# the first\n"
                           "\n"
                           "group=3\n"
                           "\t cluster =  a b#c  # a name with a # in it\r\n"
                           "tls = true #\n"
                           "listen = 1=a:1,2=b:1\n"
                           "listen-timeout = 250ms",
                           NULL),
                     0);
    assert_string_equal(message, "");
    assert_int_equal(settings.group, 3);
    assert_string_equal(settings.cluster, "a b#c");
    assert_true(settings.tls);
    assert_string_equal(settings.listen, "1=a:1,2=b:1");
    assert_int_equal(settings.timeout_ns, 250 * NS_PER_MS);
}

static void test_flags_file_is_weaker_than_environment_and_command_line(void **state)
{
    (void)state;
    assert_int_equal(parse("group = 3\n", NULL), 0);
    assert_int_equal(settings.group, 3);
    setenv("SKVT_GROUP", "4", 1);
    assert_int_equal(parse("group = 3\n", NULL), 0);
    assert_int_equal(settings.group, 4);
    assert_int_equal(parse("group = 3\n", "--group=5"), 0);
    assert_int_equal(settings.group, 5);
    assert_int_equal(parse("group = 3\ntls = true\n", "--no-tls"), 0);
    assert_false(settings.tls);
    setenv("SKVT_GROUP", "", 1); /* as if it were not there */
    assert_int_equal(parse("group = 3\n", NULL), 0);
    assert_int_equal(settings.group, 3);
}

static void test_flags_file_mistakes_are_named_with_their_line(void **state)
{
    (void)state;
    static const struct {
        const char *text;
        const char *said; /* behind the file's name */
    } bad[] = {
        {"\n\ngruop = 1\n", ": line 3: & unknown & gruop & group"},
        {"verbosity = 1\n", ": line 1: & unknown & verbosity & flags"},
        {"group = 1\ngroup = 1\n", ": line 2: & group & already & line 1"},
        {"# x\ngroup\n", ": line 2: & NAME = VALUE & after group"},
        {"= 1\n", ": line 1: & NAME = VALUE"},
        {"listen =\n", ": line 1: & listen & no value"},
        {"group = # 1\n", ": line 1: & group=: & decimal"},
        {"group = x\n", ": line 1: & group=x & decimal"},
        {"group = 101\n", ": line 1: & group=101 & 1 to 100"},
        {"tls = yes\n", ": line 1: & tls=yes & true & false"},
        {"listen-timeout = 5\n", ": line 1: & listen-timeout=5 & unit"},
        {"cluster = \"a\n", ": line 1: & cluster & closing quote"},
        {"cluster = 'a' b\n", ": line 1: & cluster & follow"},
        {"cluster = \"a\\n\"\n", ": line 1: & cluster & escapes"},
        {"cluster = \u201ca\u201d\n", ": line 1: & cluster & typographic"},
        {"cluster\u00a0= a\n", ": line 1: & non-breaking"},
        {"cluster = z\xfcrich\n", ": line 1: & cluster & UTF-8"},
        {"cluster = a ; b\n", ": line 1: & cluster & comment"},
        {"cluster = a // b\n", ": line 1: & cluster & comment"},
        {"cluster = a group = 1\n", ": line 1: & cluster & second '='"},
        {"listen = a:1,\n  b:1\n", ": line 1: & listen & one line"},
        {"[server]\n", ": line 1: & sections"},
        {"data = ~/data\n", ": line 1: & data & '~' & full path"},
        {"data = \"~\"\n", ": line 1: & data & '~' & full path"},
        {"data = /home/$user/data\n", ": line 1: & data & not expanded"},
        {"data = %APPDATA%/data\n", ": line 1: & data & not expanded"},
        {"token = ${VARIABLE}\n", ": line 1: & token & not expanded"},
        {"token = '$JOIN_TOKEN'\n", ": line 1: & token & not expanded"},
        {"token = $(cat file)\n", ": line 1: & token & not expanded"},
        {"token = {{ token }}\n", ": line 1: & token & not expanded"},
        {"token = <your token>\n", ": line 1: & token & placeholder"},
        {"config = a\n", ": line 1: & config & command line"},
        {"check = true\n", ": line 1: & check & command line"},
        {"tls = true\n", ""}, /* the required one is missing */
    };
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        char said[256];
        snprintf(said, sizeof(said), "%s%s", path, bad[i].said);
        assert_int_equal(parse(bad[i].text, NULL), ERR_INVALID);
        if (!has_keywords(message, said)) {
            fail_msg("\"%s\" is answered \"%s\", not \"%s\"", bad[i].text, message, said);
        }
    }
    assert_non_null(strstr(message, "--group=VALUE is required"));
}

static void test_flags_file_check_tells_all_wrong_lines(void **state)
{
    (void)state;
    char wanted[512];
    const char *text = "tls = 1\ngroup = 3\nlisten\n";
    assert_int_equal(parse(text, "--check"), ERR_INVALID);
    snprintf(wanted, sizeof(wanted),
             "%s: line 1: tls=1 & true & false & \n%s: line 3: & NAME = VALUE & listen", path,
             path);
    assert_keywords(message, wanted);
    assert_null(strstr(message, "line 2"));
    assert_int_equal(parse(text, NULL), ERR_INVALID);
    assert_null(strstr(message, "line 3"));
    assert_int_equal(parse("tls = true\ngroup = 3\n", "--check"), 0);
    assert_string_equal(message, "");
    char many[1024] = "";
    while (strlen(many) < sizeof(many) - 3) {
        strcat(many, "x\n");
    }
    assert_int_equal(parse(many, "--check"), ERR_INVALID);
    assert_int_equal(strlen(message), sizeof(message) - 1);
}

static void test_flags_file_overruled_line_is_checked(void **state)
{
    (void)state;
    assert_int_equal(parse("group = x\n", "--group=5"), ERR_INVALID);
    assert_non_null(strstr(message, "line 1: group=x"));
}

static void test_flags_file_that_is_no_text_is_refused(void **state)
{
    (void)state;
    char *argv[] = {"shardkv", "--config", path};
    char *words[3];
    int word_count;
    write_file("group = 1\0\n", 11);
    assert_int_equal(
        flags_parse(&flag_table, 3, argv, words, &word_count, message, sizeof(message)),
        ERR_INVALID);
    assert_non_null(strstr(message, "not a text"));
    argv[2] = "/tmp/there/is/no/such/file";
    assert_int_equal(
        flags_parse(&flag_table, 3, argv, words, &word_count, message, sizeof(message)),
        ERR_INVALID);
    assert_non_null(strstr(message, "/tmp/there/is/no/such/file: not found"));
}

static void test_flags_file_long_line_is_refused(void **state)
{
    (void)state;
    char text[2048];
    memset(text, 'x', sizeof(text) - 1);
    text[sizeof(text) - 1] = '\0';
    assert_int_equal(parse(text, NULL), ERR_INVALID);
    assert_null(strstr(message, "xxxxxxxx"));
}

static void test_flags_file_quotes_keep_a_value_literal(void **state)
{
    (void)state;
    assert_int_equal(
        parse("group = \"3\"\ncluster = ' a #$b;' # c\ndata = ./~\ntoken = a$b#c==\n", NULL), 0);
    assert_int_equal(settings.group, 3);
    assert_string_equal(settings.cluster, " a #$b;");
    assert_string_equal(settings.data, "./~");
    assert_string_equal(settings.token, "a$b#c==");
}

static void test_flags_file_is_read_as_editors_save_it(void **state)
{
    (void)state;
    static const uint_least16_t wide[] = u"\ufeffgroup = 3\r\ncluster = z\u00fcrich\r\n";
    char swapped[sizeof(wide)];
    swab(wide, swapped, sizeof(wide));
    const struct bytes files[] = {
        bytes_of_string("\ufeffgroup = 3\r\ncluster = z\u00fcrich\r\n"),
        bytes_of_string("# Latin-1: \xfc\rgroup = 3\rcluster = z\u00fcrich"),
        bytes_of(wide, sizeof(wide) - sizeof(wide[0])),
        bytes_of(swapped, sizeof(wide) - sizeof(wide[0])),
    };
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++) {
        char *argv[] = {"shardkv", "--config", path};
        char *words[3];
        int word_count;
        write_file((const char *)files[i].data, files[i].size);
        settings.cluster = NULL;
        assert_int_equal(
            flags_parse(&flag_table, 3, argv, words, &word_count, message, sizeof(message)), 0);
        assert_string_equal(settings.cluster, "z\u00fcrich");
    }
}

static void test_flags_unexpanded_arguments_and_variables_are_refused(void **state)
{
    (void)state;
    static const char *const values[] = {"~/data", "${HOME}/data", "\"/data\"", "/data\r"};
    assert_int_equal(parse("group = 3\n", "--data=~/data"), ERR_INVALID);
    assert_int_equal(parse("group = 3\n", "--token=$(JOIN_TOKEN)"), ERR_INVALID);
    assert_int_equal(parse("group = 3\n", "--cluster=${literal}"), 0);
    for (size_t i = 0; i < sizeof(values) / sizeof(values[0]); i++) {
        setenv("SKVT_DATA", values[i], 1);
        assert_int_equal(parse("group = 3\n", NULL), ERR_INVALID);
        assert_non_null(strstr(message, "SKVT_DATA"));
    }
}

static void locate(const char *text, const char *added)
{
    char said[256];
    char wanted[256];
    snprintf(said, sizeof(said), "%s", text);
    snprintf(wanted, sizeof(wanted), "%s%s%s%s", text, added[0] != '\0' ? " (" : "",
             added[0] != '\0' ? path : "", added);
    flag_file_locate(&flag_table, said, sizeof(said));
    assert_string_equal(said, wanted);
}

static void test_flags_file_lines_are_found_for_later_complaints(void **state)
{
    (void)state;
    assert_int_equal(parse("group = 3\n\nlisten-timeout = 1s\ncluster = c\n", "--cluster=d"), 0);
    locate("--listen-timeout=1s: no", " line 3)");
    locate("--listen: no", "");
    locate("--group or --listen-timeout", " line 1, line 3)");
    locate("--cluster: overruled", "");
    locate("no flag", "");
    char tight[16] = "--group is bad";
    flag_file_locate(&flag_table, tight, sizeof(tight));
    assert_int_equal(strlen(tight), sizeof(tight) - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_flags_file_each_kind_is_read, begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_is_weaker_than_environment_and_command_line,
                                        begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_mistakes_are_named_with_their_line, begin,
                                        end),
        cmocka_unit_test_setup_teardown(test_flags_file_check_tells_all_wrong_lines, begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_overruled_line_is_checked, begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_that_is_no_text_is_refused, begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_long_line_is_refused, begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_quotes_keep_a_value_literal, begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_is_read_as_editors_save_it, begin, end),
        cmocka_unit_test_setup_teardown(test_flags_unexpanded_arguments_and_variables_are_refused,
                                        begin, end),
        cmocka_unit_test_setup_teardown(test_flags_file_lines_are_found_for_later_complaints, begin,
                                        end),
    };
    int file = mkstemp(path);
    if (file < 0 || close(file) != 0) {
        return 1;
    }
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    unlink(path);
    return failed;
}
