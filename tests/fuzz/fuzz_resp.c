/* The Redis gateway's parser. The result must not depend on how the input is split into reads, and
 * the requests must survive being encoded and parsed again. The first byte selects the limits, and
 * the second one the size of a read. */
#include "fuzz/fuzz.h"

#include "gateway/redis/protocol/parser.h"
#include "gateway/redis/protocol/reply.h"

#include <stdlib.h>
#include <string.h>

const size_t fuzz_input_bytes_max = 1024;

struct parse_run {
    struct request_parser parser;
    enum parser_status status;
    struct reply requests; /* encoded as arrays */
};

static void record(struct parse_run *run, const struct request *request)
{
    ASSERT(request->argc > 0);
    ASSERT_CMP(request->memory_bytes, <=, 16 * fuzz_input_bytes_max);
    reply_array(&run->requests, request->argc);
    for (size_t i = 0; i < request->argc; i++) {
        reply_bulk(&run->requests, request->argv[i]);
    }
}

static void parse(struct parse_run *run, struct bytes input, size_t read_bytes)
{
    size_t left = 0;
    for (size_t end = 0; end < input.size && run->status == PARSER_INCOMPLETE;) {
        size_t start = end - left;
        end += input.size - end < read_bytes ? input.size - end : read_bytes;
        /* An exact copy lets the sanitizer detect overruns and stale pointers. */
        uint8_t *copy = mem_dup(input.data + start, end - start);
        struct bytes rest = bytes_of(copy, end - start);
        do {
            struct request *request = NULL;
            run->status = parser_next(&run->parser, &rest, &request);
            if (run->status == PARSER_REQUEST) {
                record(run, request);
                free(request);
            }
        } while (run->status == PARSER_REQUEST || run->status == PARSER_EMPTY);
        left = rest.size;
        free(copy);
    }
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    uint32_t limits = fuzz_choice(&reader, 3);
    size_t read_bytes = 1 + (size_t)fuzz_choice(&reader, 16);
    struct bytes stream = fuzz_take(&reader, fuzz_input_bytes_max);
    struct parse_run whole = {
        .parser = {.authenticated = limits != 1, .request_bytes_max = limits == 2 ? 40 : SIZE_MAX}};
    struct parse_run split = whole;
    struct parse_run again = {.parser = {.authenticated = true, .request_bytes_max = SIZE_MAX}};
    parse(&whole, stream, SIZE_MAX);
    parse(&split, stream, read_bytes);
    struct bytes requests = buf_view(&whole.requests.buf);
    parse(&again, requests, SIZE_MAX);
    ASSERT(split.status == whole.status);
    ASSERT(strcmp(split.parser.error, whole.parser.error) == 0);
    ASSERT(strpbrk(whole.parser.error, "\r\n") == NULL);
    ASSERT(bytes_equal(buf_view(&split.requests.buf), requests));
    ASSERT(bytes_equal(buf_view(&again.requests.buf), requests));
    buf_deinit(&whole.requests.buf);
    buf_deinit(&split.requests.buf);
    buf_deinit(&again.requests.buf);
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const char *const seeds[] = {
        "*3\r\n$3\r\nSET\r\n$0\r\n\r\n$10\r\n0123\r\n6789\r\n*1\r\n$4\r\nPING\r\n",
        "*0\r\n*-1\r\n\r\nPING\n*11\r\n$536870912\r\nabc",
        "SET \"a\\x41\\n\\\"\" 'b\\'c' d\"e f\" \"\"\r\nGET\tk \r\n",
        "*2\r\n$4\r\nECHO\r\n*1\r\n$999999999999999999\r\n",
        "GET / HTTP/1.1\r\nHost: localhost\r\n",
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    put_u16(out, 0);
    buf_append_bytes(out, bytes_of_string(seeds[index]));
    return true;
}
