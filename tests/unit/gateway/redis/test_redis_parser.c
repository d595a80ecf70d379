#include "support/base_test.h"

#include "gateway/redis/protocol/parser.h"

static const struct request_parser after_auth = {.authenticated = true,
                                                 .request_bytes_max = SIZE_MAX};
static const struct request_parser before_auth = {.request_bytes_max = SIZE_MAX};

/* Writes "[ARGUMENT]...;" for each complete request. */
static enum parser_status describe(struct request_parser *parser, struct bytes *input,
                                   struct buf *out)
{
    for (;;) {
        struct request *request = NULL;
        enum parser_status status = parser_next(parser, input, &request);
        if (status == PARSER_EMPTY) {
            continue;
        }
        if (status != PARSER_REQUEST) {
            return status;
        }
        for (size_t i = 0; i < request->argc; i++) {
            buf_append(out, "[", 1);
            buf_append_bytes(out, request->argv[i]);
            buf_append(out, "]", 1);
        }
        buf_append(out, ";", 1);
        free(request);
    }
}

static void check_in_steps(struct request_parser parser, struct bytes text, size_t step,
                           const char *expected)
{
    struct buf out = {0};
    struct bytes input = bytes_of(text.data, 0);
    enum parser_status status = PARSER_INCOMPLETE;
    for (size_t fed = 0; fed < text.size && status == PARSER_INCOMPLETE; fed += step) {
        input.size += step;
        status = describe(&parser, &input, &out);
    }
    const char *end = status == PARSER_HTTP ? "HTTP" : parser.error;
    buf_append(&out, end, strlen(end) + 1);
    assert_string_equal((const char *)out.data, expected);
    buf_deinit(&out);
}

static void check(struct request_parser parser, const char *text, const char *expected)
{
    check_in_steps(parser, bytes_of_string(text), strlen(text), expected);
    check_in_steps(parser, bytes_of_string(text), 1, expected);
}

static void check_repeated(const char *start, const char *part, size_t count, const char *expected)
{
    struct buf text = {0};
    buf_append_bytes(&text, bytes_of_string(start));
    for (size_t i = 0; i < count; i++) {
        buf_append_bytes(&text, bytes_of_string(part));
    }
    buf_append(&text, "", 1);
    check(after_auth, (const char *)text.data, expected);
    buf_deinit(&text);
}

static void test_parser_arrays_yield_their_arguments(void **state)
{
    (void)state;
    check(after_auth, "*3\r\n$1\r\na\r\n$0\r\n\r\n$2\r\n\r\n\r\n*1\r\n$1\r\nb\r\n",
          "[a][][\r\n];[b];");
    check(after_auth, "*0\r\n*-7\r\n\r\n \na\n", "[a];");
    check(after_auth, "*1\r\n$1\r\na\r", "");
}

static void test_parser_inline_quotes_are_decoded(void **state)
{
    (void)state;
    check(after_auth, " a\tb\\n  \"\" c\"d e\"\r\n", "[a][b\\n][][cd e];");
    check(after_auth, "\"\\x41\\xZ\\n\\\"\" 'a\\'\\n'\n", "[AxZ\n\"][a'\\n];");
    check(after_auth, "a\n\"b\n", "[a];unbalanced quotes in request");
    check(after_auth, "'a'b\n", "unbalanced quotes in request");
    check(after_auth, "\"a\\\n", "unbalanced quotes in request");
}

static void test_parser_malformed_headers_fail(void **state)
{
    (void)state;
    check(after_auth, "*\r\n", "invalid multibulk length");
    check(after_auth, "*01\r\n", "invalid multibulk length");
    check(after_auth, "*1\r\n$-1\r\n", "invalid bulk length");
    check(after_auth, "*1\r\n$18446744073709551617\r\n", "invalid bulk length");
    check(after_auth, "*1\r\n*1\r\n", "expected '$', got '*'");
    check(after_auth, "*1\r\n\r\n", "expected '$', got ' '");
}

static void test_parser_oversized_requests_fail_at_the_header(void **state)
{
    (void)state;
    check(after_auth, "*8388608\r\n$536870912\r\n", "");
    check(after_auth, "*8388609\r\n", "invalid multibulk length");
    check(after_auth, "*1\r\n$536870913\r\n", "invalid bulk length");
    check(before_auth, "*10\r\n$16384\r\n", "");
    check(before_auth, "*11\r\n", "unauthenticated multibulk length");
    check(before_auth, "*1\r\n$16385\r\n", "unauthenticated bulk length");
    check((struct request_parser){.request_bytes_max = 11}, "*1\r\n$1\r\na\r\n*1\r\n$2\r\n",
          "[a];too big request");
}

static void test_parser_endless_lines_fail(void **state)
{
    (void)state;
    check_repeated("", "1", PARSER_LINE_BYTES_MAX, "");
    check_repeated("a", "1", PARSER_LINE_BYTES_MAX, "too big inline request");
    check_repeated("*", "1", PARSER_LINE_BYTES_MAX, "too big mbulk count string");
    check_repeated("*1\r\n$", "1", PARSER_LINE_BYTES_MAX, "too big bulk count string");
}

/* A parser that started again after each byte would take hours. */
static void test_parser_many_arguments_take_linear_time(void **state)
{
    (void)state;
    check_repeated("*500001\r\n", "$1\r\na\r\n", 500000, "");
}

static void test_parser_http_is_recognized(void **state)
{
    (void)state;
    check(after_auth, "POST / HTTP/1.1\r\n", "HTTP");
    check(after_auth, "GET /\r\nhost: a\r\n", "[GET][/];HTTP");
    check(after_auth, "posts post\r\n", "[posts][post];");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_parser_arrays_yield_their_arguments),
        cmocka_unit_test(test_parser_inline_quotes_are_decoded),
        cmocka_unit_test(test_parser_malformed_headers_fail),
        cmocka_unit_test(test_parser_oversized_requests_fail_at_the_header),
        cmocka_unit_test(test_parser_endless_lines_fail),
        cmocka_unit_test(test_parser_many_arguments_take_linear_time),
        cmocka_unit_test(test_parser_http_is_recognized),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
