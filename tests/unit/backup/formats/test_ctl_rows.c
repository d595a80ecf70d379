/* Files for `load`, as people, spreadsheets and other stores save them: each gives its rows, or the
 * line and the reason. Every case is read twice, whole and byte by byte. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/rng.h"
#include "backup/formats/import/rows.h"
#include "backup/formats/ttl_field.h"
#include "proto/limits.h"
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

struct feeder {
    int fd;
    struct bytes text;
    size_t piece;
};

static void *feed(void *context)
{
    struct feeder *feeder = context;
    for (size_t at = 0; at < feeder->text.size; at += feeder->piece) {
        size_t left = feeder->text.size - at;
        size_t size = left < feeder->piece ? left : feeder->piece;
        if (send(feeder->fd, feeder->text.data + at, size, MSG_NOSIGNAL) != (ssize_t)size) {
            break; /* the reader has seen enough */
        }
    }
    (void)close(feeder->fd);
    return NULL;
}

/* What `rows` gives: rows as JSON lines, what is wrong as "! LINE WHY", notes as "# NOTE". */
static char *read_all(struct rows *rows)
{
    char *out = NULL;
    size_t size;
    FILE *file = open_memstream(&out, &size);
    struct jsonl_row row = {0};
    char why[256];
    char note[ROWS_NOTE_BYTES_MAX];
    uint64_t line;
    enum rows_step step;
    do {
        step = rows_next(rows, &row, &line, why, sizeof(why));
        while (rows_take_note(rows, note)) {
            (void)fprintf(file, "# %s\n", note);
        }
        struct bytes value = buf_view(&row.value);
        if (step == ROWS_ROW) {
            assert_int_equal(jsonl_print(file, buf_view(&row.key), &value), 0);
        } else if (step != ROWS_END) {
            (void)fprintf(file, "! %llu %s\n", (unsigned long long)line, why);
        }
    } while (step == ROWS_ROW || step == ROWS_BAD);
    assert_int_equal(fclose(file), 0);
    jsonl_row_deinit(&row);
    return out;
}

/* Each message of a SEQPACKET socket is one read(). */
static char *read_in_pieces(struct bytes text, size_t piece, enum rows_format format, uint64_t from)
{
    int fds[2];
    pthread_t thread;
    struct rows rows;
    assert_int_equal(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, fds), 0);
    struct feeder feeder = {fds[1], text, piece};
    assert_int_equal(pthread_create(&thread, NULL, feed, &feeder), 0);
    rows_open(&rows, fds[0], format, from, NULL);
    char *out = read_all(&rows);
    rows_close(&rows);
    (void)close(fds[0]);
    assert_int_equal(pthread_join(thread, NULL), 0);
    return out;
}

/* "{...}" is the whole line; behind "# " and "! LINE " stands a part of the sentence. */
static bool line_is(struct bytes line, struct bytes want)
{
    if (want.data[0] == '{') {
        return bytes_equal(line, want);
    }
    const uint8_t *space = memchr(want.data, ' ', want.size);
    if (want.data[0] == '!') {
        space = memchr(space + 1, ' ', want.size - 2);
    }
    size_t head = (size_t)(space - want.data) + 1;
    return bytes_has_prefix(line, bytes_of(want.data, head)) &&
           memmem(line.data + head, line.size - head, want.data + head, want.size - head) != NULL;
}

static void expect_lines(const char *out, const char *want)
{
    const char *at = out;
    while (*want != '\0') {
        struct bytes line = bytes_of(at, strcspn(at, "\n"));
        struct bytes wanted = bytes_of(want, strcspn(want, "\n"));
        if (!line_is(line, wanted)) {
            print_error("want: %.*s\ngot:\n%s\n", (int)wanted.size, want, out);
            fail();
        }
        want += wanted.size + 1;
        at += line.size + (at[line.size] == '\n');
    }
    if (*at != '\0') {
        print_error("more than wanted: %s\n", at);
        fail();
    }
}

static void expect_as(enum rows_format format, uint64_t from, struct bytes text, const char *want)
{
    char *out = read_in_pieces(text, 50000, format, from);
    expect_lines(out, want);
    free(out);
    out = read_in_pieces(text, 1, format, from);
    expect_lines(out, want);
    free(out);
}

#define EXPECT(text, want) expect_as(ROWS_AUTO, 1, bytes_of(text, sizeof(text) - 1), want)
#define F1                                                                                         \
    "{\"key\":\"f\",\"value\":\"\xc3\xa4"                                                          \
    "1\"}\n"
#define G2 "{\"key\":\"g\",\"value\":\"2\"}\n"

static void test_json_is_read_however_it_was_saved(void **state)
{
    (void)state;
    EXPECT(F1 G2, F1 G2);
    EXPECT("\xef\xbb\xbf" F1, F1);
    EXPECT("\r\n{\"key\":\"g\",\"value\":\"2\"}\r\n\r\n", G2);
    EXPECT("{\"key\":\"g\",\"value\":\"2\"}", G2);
    EXPECT("{\"key\":\"g\",\"value\":\"2\"} {\"key\":\"g\",\"value\":\"2\"},\n", G2 G2);
    EXPECT("{\n \"key\": \"g\",\n \"value\": \"2\"\n}\n{\n\"key\":\"g\",\"value\":\"2\"}", G2 G2);
    EXPECT("[" F1 "," G2 "]\n", "# array\n" F1 G2);
    EXPECT("[\n  {\"value\":\"2\",\"key\":\"g\"}\n]", "# array\n" G2);
    EXPECT("[{\"key\":\"]}\",\"value\":\"\\\"[{\"}]",
           "# array\n{\"key\":\"]}\",\"value\":\"\\\"[{\"}\n");
    EXPECT("[]", "# array\n");
    EXPECT(F1 "\xef\xbb\xbf" G2, F1 G2); /* two files in one */
    EXPECT("[" F1 "]\n\xef\xbb\xbf[" G2 "]", "# array\n" F1 G2);
    EXPECT("", "");
    EXPECT(" \n\n", "");
}

static void test_utf_16_is_read_with_and_without_its_mark(void **state)
{
    (void)state;
    static const char line[] = "{\"key\":\"f\",\"value\":\"\xe4"
                               "1\"}\n"; /* as Latin-1: each byte is its character */
    for (int big = 0; big < 2; big++) {
        for (int mark = 0; mark < 2; mark++) {
            struct buf text = {0};
            for (const char *at = mark ? "\xff" : ""; *at != '\0'; at++) {
                buf_append(&text, big ? "\xfe\xff" : "\xff\xfe", 2);
            }
            for (const char *at = line; *at != '\0'; at++) {
                char unit[2] = {big ? '\0' : *at, big ? *at : '\0'};
                buf_append(&text, unit, 2);
            }
            expect_as(ROWS_AUTO, 1, buf_view(&text), F1);
            buf_deinit(&text);
        }
    }
    /* 😀 as two halves; then a half alone, which is damage */
    EXPECT("\xff\xfe{\0\"\0k\0e\0y\0\"\0:\0\"\0\x3d\xd8\x00\xde\"\0,\0\"\0v\0a\0l\0u\0e\0\"\0:\0"
           "\"\0\"\0}\0",
           "{\"key\":\"\xf0\x9f\x98\x80\",\"value\":\"\"}\n");
    EXPECT(
        "\xff\xfe{\0\"\0k\0e\0y\0\"\0:\0\"\0\x3d\xd8\"\0,\0\"\0v\0a\0l\0u\0e\0\"\0:\0\"\0\"\0}\0",
        "! 1 not UTF-8\n");
}

static void test_gzip_split_at_every_byte_is_decompressed(void **state)
{
    (void)state;
#define GZIP_G2                                                                                    \
    "\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\x03\x4b\xb7\x35\xe2\x02\x00\x0a\xdb\xa3\xa6\x04\x00\x00" \
    "\x00"
    EXPECT(GZIP_G2 GZIP_G2, "# env\n" G2 G2);
}

static void test_numbers_keep_every_digit(void **state)
{
    (void)state;
    EXPECT("{\"key\":\"n\",\"value\":12345678901234567890123.10}\n",
           "{\"key\":\"n\",\"value\":\"12345678901234567890123.10\"}\n");
    EXPECT("{\"key\":\"n\",\"value\":9007199254740993}\n",
           "{\"key\":\"n\",\"value\":\"9007199254740993\"}\n");
    EXPECT("{\"key\":\"n\",\"value\":-0}\n{\"key\":\"n\",\"value\":1E400}\n",
           "{\"key\":\"n\",\"value\":\"-0\"}\n{\"key\":\"n\",\"value\":\"1E400\"}\n");
    EXPECT("{\"key\":\"n 5\",\"value\":\"7 \\\" 8\",\"other\":99999999999999999999}\n",
           "# \"other\"\n{\"key\":\"n 5\",\"value\":\"7 \\\" 8\"}\n");
    EXPECT("{\"key\":\"n\",\"value\":true}\n", "{\"key\":\"n\",\"value\":\"true\"}\n");
    EXPECT("{\"key\":\"n\",\"value\":01}\n", "! 1 not JSON\n");
    EXPECT("{\"key\":\"n\",\"value\":null}\n", "! 1 but null\n");
    EXPECT("{\"key\":\"n\",\"value\":{\"a\":1}}\n", "! 1 tojson\n");
    EXPECT("{\"a\":1,\"b\":2}\n", "! 1 to_entries\n");
}

static void test_other_stores_base64_is_decoded(void **state)
{
    (void)state;
#define ETCD_ROW "{\"key\":\"Zg==\",\"create_revision\":2,\"mod_revision\":2,\"value\":\"w6Qx\"}"
    EXPECT(ETCD_ROW "\n", "# etcdctl\n" F1);
    EXPECT("[" ETCD_ROW "]", "# etcdctl\n" F1);
    EXPECT("{\"header\":{\"cluster_id\":14841639068965178418},\"kvs\":[" ETCD_ROW "," ETCD_ROW
           "],\"count\":2}\n",
           "# etcdctl\n" F1 F1);
    EXPECT("{\n\"header\": {},\n\"kvs\" : [\n" ETCD_ROW "\n],\n\"more\": true\n}\n",
           "# etcdctl\n" F1 "! 5 --limit\n");
    EXPECT("{\"count\":1,\"header\":{},\"kvs\":[" ETCD_ROW "]}", "# etcdctl\n" F1);
    EXPECT("{\"kvs\":[" ETCD_ROW "],\"header\":{}}", "# etcdctl\n" F1);
    EXPECT("{\"header\":{\"revision\":9}}\n", "# etcdctl\n"); /* it has no rows */
#define ETCD_EMPTY "{\"key\":\"Zw==\",\"mod_revision\":2,\"lease\":0}\n" /* it omits the value */
    EXPECT(ETCD_EMPTY ETCD_EMPTY, "# etcdctl\n! 1 --keys-only\n");
    EXPECT(ETCD_EMPTY ETCD_ROW, "# etcdctl\n{\"key\":\"g\",\"value\":\"\"}\n" F1);
    EXPECT("{\"key\":\"Zw==\",\"mod_revision\":2,\"lease\":7587862094951293959}\n" ETCD_ROW,
           "# etcdctl\n! 1 \"lease\"\n" F1);
    /* Somebody has decoded it before. */
    EXPECT("{\"key\":\"f\",\"mod_revision\":2,\"value\":\"\xc3\xa4"
           "1\"}\n",
           "# mod_revision\n" F1);
    EXPECT(G2 ETCD_ROW "\n" G2, G2 "! 2 --format=etcd\n" G2);
    EXPECT("[\n {\n \"key\": \"foo\",\n \"flags\": 0,\n \"value\": \"YmFy\"\n }\n]\n",
           "# consul\n{\"key\":\"foo\",\"value\":\"bar\"}\n");
    expect_as(ROWS_JSON, 1, bytes_of_string(ETCD_ROW),
              "# create_revision\n# mod_revision\n{\"key\":\"Zg==\",\"value\":\"w6Qx\"}\n");
    expect_as(ROWS_ETCD, 1, bytes_of_string(G2), "! 1 not base64\n");
}

static void test_tables_are_read_as_spreadsheets_save_them(void **state)
{
    (void)state;
    EXPECT("key,value\nf,\xc3\xa4"
           "1\n",
           "# csv\n" F1);
    EXPECT("\xef\xbb\xbf\"Key\";\"Value\"\r\n\"g\";\"2\"\r\n", "# csv\n" G2);
    EXPECT("key\tvalue\rg\t2\r", "# tsv\n" G2);
    EXPECT("sep=;\r\nkey;value\r\ng;2\r\n", "# csv\n" G2);
    EXPECT("Our keys\n\nid,value,key,,\n7,2,g,,\n,,,,\n8,\"a\"\"b,\r\nc\",h,,\n",
           "# line 3\n# \"id\"\n" G2 "{\"key\":\"h\",\"value\":\"a\\\"b,\\r\\nc\"}\n");
    EXPECT("key, value\ng, 2\n", "# csv\n" G2);
    EXPECT("key,value\ng, 2\n", "# csv\n{\"key\":\"g\",\"value\":\" 2\"}\n");
    EXPECT("key_base64,value\nZw==,2\n?,3\n", "# csv\n" G2 "! 3 not base64\n");
    EXPECT("key,value\na,1,5\ng,2\nb\n", "# csv\n! 2 3 columns\n" G2 "! 4 1 column instead\n");
    EXPECT("key,value\n\"a\"b,1\ng,2\n", "# csv\n! 2 closing quote\n" G2);
    EXPECT("key,value\ng,2\n\"a,1\nb,2\n", "# csv\n" G2 "! 3 does not close\n");
    EXPECT("key,value\n,1\ng,2\n", "# csv\n! 2 key is empty\n" G2);
    EXPECT("key;value\ng;2\na;\xe4\n", "# csv\n" G2 "! 3 WINDOWS-1252\n");
    EXPECT("key,value\nn,1.23457E+17\n", "# csv\n! 2 shortened\n");
    EXPECT("key,value\n", "# csv\n");
    EXPECT("key,value\ng,2\n\xef\xbb\xbfkey,value\ng,2\n", "# csv\n" G2 "! 3 repeats the header\n" G2);
    EXPECT("a,1\n", "! 1 key,value\n");
    expect_as(ROWS_CSV, 1, bytes_of_string("a\n"), "! 1 key and value\n");
    expect_as(ROWS_CSV, 3, bytes_of_string("key,value\na,1\ng,2\n"), G2);
}

static void test_pairs_are_read_where_all_agree_on_them(void **state)
{
    (void)state;
    EXPECT("f=\xc3\xa4"
           "1\n",
           "# env\n" F1);
    EXPECT("# comment\n\nexport g=2\n  f = '\xc3\xa4"
           "1' # why\r\n",
           "# env\n" G2 F1);
    EXPECT("g=2\rg=2\r", "# env\n" G2 G2);
    EXPECT("g=2\r\n\r\ng=2 # x\r\n", "# env\n" G2 "! 3 comment\n");
    EXPECT("a=b=c d\nb=\"x y\"\nc=\n",
           "# env\n{\"key\":\"a\",\"value\":\"b=c d\"}\n{\"key\":\"b\",\"value\":\"x y\"}\n"
           "{\"key\":\"c\",\"value\":\"\"}\n");
    EXPECT("g=2\na=b # c\nb=\"x\\ny\"\nc='x\nd=#fff\n",
           "# env\n" G2 "! 2 comment\n! 3 backslash\n! 4 does not close\n"
           "{\"key\":\"d\",\"value\":\"#fff\"}\n");
}

static void test_what_is_no_such_file_gets_one_right_line(void **state)
{
    (void)state;
    EXPECT("\x1f\x8b\x08\x00", "! 1 truncated\n");
    EXPECT("PK\x03\x04xx", "! 1 CSV\n");
    EXPECT("REDIS0009", "! 1 {\"key\": \"...\", \"value\": \"...\"}\n");
    EXPECT("*3\r\n$3\r\nSET\r\n", "! 1 Redis\n! 2 not JSON\n! 3 not JSON\n");
    EXPECT("foo\n" G2, "! 1 {\"key\": \"...\", \"value\": \"...\"}\n" G2);
    EXPECT("\"Key\" : \"foo\"\n", "! 1 -w json\n");
    EXPECT("[section]\n", "! 1 {\"key\": \"...\", \"value\": \"...\"}\n");
    EXPECT("[" G2 ",{\"key\":\"a\",\"val", "# array\n" G2 "! 2 cut off\n");
    EXPECT("[" G2, "# array\n" G2 "! 2 cut off\n");
}

static void test_rows_before_the_wanted_line_are_passed_over(void **state)
{
    (void)state;
    expect_as(ROWS_AUTO, 2, bytes_of_string("no json\n" G2), G2);
    expect_as(ROWS_AUTO, 2, bytes_of_string(G2 "\n" F1), F1);
    expect_as(ROWS_AUTO, 3, bytes_of_string("[" G2 "," G2 "," F1 "]"), "# array\n" F1);
    expect_as(ROWS_AUTO, 9, bytes_of_string(G2), "");
}

/* Whatever a file holds, reading it ends, and touches nothing that is not there. */
static void test_damaged_files_are_read_to_their_end(void **state)
{
    (void)state;
    enum { ROUNDS = 4000 };
    static const char *const samples[] = {
        F1 G2,
        "[" F1 "," G2 "]",
        "{\"header\":{\"revision\":9},\"kvs\":[" ETCD_ROW "],\"more\":true}",
        "title\n\nkey;value;x\r\n\"a\"\"b\";\"c\r\nd\";1\r\ng;2;3\r\n",
        "# c\nexport f='x' # y\ng=2\n",
        "\xff\xfe{\x20\"\x20k\x20",
        "{\"key\":\"n\",\"value\":-12.5e+7}\n",
    };
    static const char bytes[] = "\"\\{}[]:,;\t\r\n =#'0\xff\xfe";
    struct rng rng;
    rng_init(&rng, 11);
    for (int i = 0; i < ROUNDS; i++) {
        const char *sample = samples[rng_below(&rng, sizeof(samples) / sizeof(samples[0]))];
        struct buf text = {0};
        int fds[2];
        buf_append(&text, sample, strlen(sample));
        for (uint64_t k = rng_below(&rng, 5); k > 0; k--) {
            text.data[rng_below(&rng, text.size)] = (uint8_t)bytes[rng_below(&rng, sizeof(bytes))];
        }
        text.size -= rng_below(&rng, 4);
        assert_int_equal(pipe(fds), 0);
        assert_int_equal(write(fds[1], text.data, text.size), (ssize_t)text.size);
        (void)close(fds[1]);
        struct rows rows;
        enum rows_format format = (enum rows_format)rng_below(&rng, ROWS_ENV + 1);
        rows_open(&rows, fds[0], format, 1 + rng_below(&rng, 3), NULL);
        free(read_all(&rows));
        rows_close(&rows);
        (void)close(fds[0]);
        buf_deinit(&text);
    }
}

/* A file of any size: what is held does not grow with it. */
static void test_a_long_array_is_not_held(void **state)
{
    (void)state;
    enum { ROWS = 100000 };
    struct buf text = {0};
    int fd = memfd_create("rows", MFD_CLOEXEC);
    buf_printf(&text, "{\"header\":{},\"kvs\":[");
    for (int i = 0; i < ROWS; i++) {
        buf_printf(&text, "%s{\"key\":\"Zg==\",\"mod_revision\":%d,\"value\":\"w6Qx\"}",
                   i > 0 ? "," : "", i + 1);
    }
    buf_printf(&text, "]}");
    assert_true(fd >= 0);
    assert_int_equal(write(fd, text.data, text.size), (ssize_t)text.size);
    assert_int_equal(lseek(fd, 0, SEEK_SET), 0);
    struct rows rows;
    struct jsonl_row row = {0};
    char why[256];
    uint64_t line;
    int count = 0;
    rows_open(&rows, fd, ROWS_AUTO, 1, NULL);
    while (rows_next(&rows, &row, &line, why, sizeof(why)) == ROWS_ROW) {
        count++;
    }
    assert_int_equal(count, ROWS);
    assert_true(rows.source.read_bytes == text.size);
    assert_true(rows.source.text.capacity + rows.text.capacity < 1024 * 1024);
    rows_close(&rows);
    jsonl_row_deinit(&row);
    buf_deinit(&text);
    (void)close(fd);
}

/* The same for what never closes: it ends at the length of the longest row. */
static void test_a_quote_without_an_end_stops_at_the_longest_row(void **state)
{
    (void)state;
    struct buf text = {0};
    buf_printf(&text, "key,value\n\"a,");
    uint8_t *rest = buf_reserve(&text, ROWS_TEXT_BYTES_MAX + 100000);
    memset(rest, 'x', ROWS_TEXT_BYTES_MAX + 100000);
    text.size += ROWS_TEXT_BYTES_MAX + 100000;
    char *out = read_in_pieces(buf_view(&text), 50000, ROWS_AUTO, 1);
    expect_lines(out, "# csv\n! 2 does not close\n");
    free(out);
    buf_deinit(&text);
}

static void test_ttl_is_exact_or_refused(void **state)
{
    (void)state;
    static const struct {
        const char *text;
        enum ttl_result result;
        uint64_t ttl_ms;
    } cases[] = {
        {"30.0", TTL_VALID, 30000},
        {"30.000", TTL_INVALID, 0},
        {"", TTL_VALID, 0},
        {"-1", TTL_VALID, 0},
        {"-1.0", TTL_VALID, 0},
        {"-2", TTL_INVALID, 0},
        {"NULL", TTL_VALID, 0},
        {"\\N", TTL_VALID, 0},
        {"0.0", TTL_INVALID, 0},
        {"1e+05", TTL_VALID, 100000000},
        {"3.6E3", TTL_VALID, 3600000},
        {"1.001e0", TTL_VALID, 1001},
        {"1e-3", TTL_VALID, 1},
        {"15e-4", TTL_INVALID, 0},
        {"1e999", TTL_INVALID, 0},
        {"1e", TTL_INVALID, 0},
        {"0x1e", TTL_INVALID, 0},
        {"-1e3", TTL_INVALID, 0},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        uint64_t ttl_ms = 1;
        assert_int_equal(
            ttl_field_parse(TTL_FIELD_SECONDS, bytes_of_string(cases[i].text), &ttl_ms),
            cases[i].result);
        assert_int_equal(ttl_ms, cases[i].ttl_ms);
    }
    EXPECT("key,value,ttl_ms,ttl_s\na,1,5,5\ng,2,,\n", "# csv\n! 2 two different TTLs\n" G2);
    EXPECT("{\"key\":\"a\",\"value\":\"1\",\"ttl_ms\":5,\"ttl_s\":5}\n" G2,
           "! 1 two different TTLs\n" G2);
}

static void test_oversized_key_is_refused_and_the_next_row_is_read(void **state)
{
    (void)state;
    struct buf text = {0};
    buf_printf(&text, "key,value\n%0*d,1\ng,2\n", KEY_BYTES_MAX + 1, 0);
    char *out = read_in_pieces(buf_view(&text), text.size, ROWS_CSV, 1);
    expect_lines(out, "! 2 4097 bytes\n" G2);
    free(out);
    buf_deinit(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_json_is_read_however_it_was_saved),
        cmocka_unit_test(test_utf_16_is_read_with_and_without_its_mark),
        cmocka_unit_test(test_gzip_split_at_every_byte_is_decompressed),
        cmocka_unit_test(test_numbers_keep_every_digit),
        cmocka_unit_test(test_other_stores_base64_is_decoded),
        cmocka_unit_test(test_tables_are_read_as_spreadsheets_save_them),
        cmocka_unit_test(test_pairs_are_read_where_all_agree_on_them),
        cmocka_unit_test(test_what_is_no_such_file_gets_one_right_line),
        cmocka_unit_test(test_rows_before_the_wanted_line_are_passed_over),
        cmocka_unit_test(test_damaged_files_are_read_to_their_end),
        cmocka_unit_test(test_a_long_array_is_not_held),
        cmocka_unit_test(test_a_quote_without_an_end_stops_at_the_longest_row),
        cmocka_unit_test(test_ttl_is_exact_or_refused),
        cmocka_unit_test(test_oversized_key_is_refused_and_the_next_row_is_read),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
