/* See parser.h. A first pass validates and measures a request, and a second one copies it. */
#include "gateway/redis/protocol/parser.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LENGTH_DIGITS_MAX = 18 }; /* cannot overflow */

/* The steps below return false if they need more input, or after they have set an error. */
static bool fail(struct request_parser *parser, const char *text)
{
    snprintf(parser->error, sizeof(parser->error), "%s", text);
    return false;
}

static struct request *allocate_request(const struct parser_progress *progress, uint8_t **data)
{
    size_t header_bytes = sizeof(struct request) + progress->argc * sizeof(struct bytes);
    size_t size = header_bytes + progress->argument_bytes;
    struct request *request = mem_alloc(size);
    *request = (struct request){.memory_bytes = size, .argc = progress->argc};
    *data = (uint8_t *)request + header_bytes;
    return request;
}

/* As in Redis, a header ends with CR and any byte, and an inline command ends with LF. */
static bool take_line(struct request_parser *parser, struct bytes input, char terminator,
                      const char *too_long, struct bytes *line)
{
    struct parser_progress *progress = &parser->progress;
    if (progress->offset >= input.size) {
        return false;
    }
    const uint8_t *start = input.data + progress->offset;
    size_t available = input.size - progress->offset;
    const uint8_t *end =
        memchr(start + progress->searched, terminator, available - progress->searched);
    progress->searched = end != NULL ? (size_t)(end - start) : available;
    if (progress->searched > PARSER_LINE_BYTES_MAX) {
        return fail(parser, too_long);
    }
    size_t size = progress->searched + (terminator == '\r' ? 2 : 1);
    if (size > available) {
        return false;
    }
    *line = bytes_of(start, progress->searched);
    progress->offset += size;
    progress->searched = 0;
    return true;
}

/* ---- arrays ---- */

/* The number after the header's type byte. */
static bool parse_length(struct bytes header, int64_t *out)
{
    bool negative = header.size > 1 && header.data[1] == '-';
    size_t first = negative ? 2 : 1;
    if (header.size <= first || header.size - first > LENGTH_DIGITS_MAX ||
        (header.data[first] == '0' && header.size > 2)) {
        return false;
    }
    int64_t value = 0;
    for (size_t i = first; i < header.size; i++) {
        if (header.data[i] < '0' || header.data[i] > '9') {
            return false;
        }
        value = value * 10 + (header.data[i] - '0');
    }
    *out = negative ? -value : value;
    return true;
}

static bool take_array_header(struct request_parser *parser, struct bytes input)
{
    struct bytes header;
    int64_t count = 0;
    if (!take_line(parser, input, '\r', "too big mbulk count string", &header)) {
        return false;
    }
    if (!parse_length(header, &count) || count > PARSER_ARGUMENTS_MAX) {
        return fail(parser, "invalid multibulk length");
    }
    if (!parser->authenticated && count > PARSER_UNAUTHENTICATED_ARGUMENTS_MAX) {
        return fail(parser, "unauthenticated multibulk length");
    }
    parser->progress.argc = count > 0 ? (size_t)count : 0;
    return true;
}

static bool take_bulk_header(struct request_parser *parser, struct bytes input)
{
    struct parser_progress *progress = &parser->progress;
    struct bytes header;
    int64_t size = 0;
    if (!take_line(parser, input, '\r', "too big bulk count string", &header)) {
        return false;
    }
    if (header.data[0] != '$') {
        snprintf(parser->error, sizeof(parser->error), "expected '$', got '%c'",
                 isprint(header.data[0]) ? header.data[0] : ' ');
        return false;
    }
    if (!parse_length(header, &size) || size < 0 || size > PARSER_BULK_BYTES_MAX) {
        return fail(parser, "invalid bulk length");
    }
    if (!parser->authenticated && size > PARSER_UNAUTHENTICATED_BULK_BYTES_MAX) {
        return fail(parser, "unauthenticated bulk length");
    }
    progress->offset += (size_t)size + 2;
    progress->argument_bytes += (size_t)size;
    progress->header_count++;
    return progress->offset <= parser->request_bytes_max || fail(parser, "too big request");
}

/* For a header that has been validated. */
static size_t skip_header(const uint8_t **at)
{
    size_t length = 0;
    const uint8_t *digit = *at + 1;
    for (; *digit != '\r'; digit++) {
        length = length * 10 + (size_t)(*digit - '0');
    }
    *at = digit + 2;
    return length;
}

static struct request *copy_array(const struct parser_progress *progress, const uint8_t *at)
{
    uint8_t *data = NULL;
    struct request *request = allocate_request(progress, &data);
    skip_header(&at);
    for (size_t i = 0; i < request->argc; i++) {
        size_t size = skip_header(&at);
        request->argv[i] = bytes_of(memcpy(data, at, size), size);
        data += size;
        at += size + 2;
    }
    return request;
}

static bool take_array(struct request_parser *parser, struct bytes input, struct request **out)
{
    const struct parser_progress *progress = &parser->progress;
    if (progress->argc == 0 && !take_array_header(parser, input)) {
        return false;
    }
    while (progress->header_count < progress->argc) {
        if (!take_bulk_header(parser, input)) {
            return false;
        }
    }
    if (progress->offset > input.size) {
        return false;
    }
    *out = progress->argc > 0 ? copy_array(progress, input.data) : NULL;
    return true;
}

/* ---- inline commands ---- */

struct words {
    const uint8_t *at;
    const uint8_t *end;
};

static bool find_word(struct words *words)
{
    while (words->at < words->end && isspace(*words->at)) {
        words->at++;
    }
    return words->at < words->end;
}

/* Decodes what follows a backslash between double quotes. */
static uint8_t take_escape(struct words *words)
{
    static const char letters[] = "nrtba";
    static const uint8_t controls[] = "\n\r\t\b\a";
    uint8_t byte = *words->at++;
    if (byte == 'x' && words->end - words->at >= 2 && isxdigit(words->at[0]) &&
        isxdigit(words->at[1])) {
        const char digits[] = {(char)words->at[0], (char)words->at[1], '\0'};
        words->at += 2;
        return (uint8_t)strtoul(digits, NULL, 16);
    }
    const char *letter = strchr(letters, byte);
    return letter != NULL ? controls[letter - letters] : byte;
}

/* Only measures the word if `out` is NULL. False: its quotes are unbalanced. */
static bool take_word(struct words *words, uint8_t *out, size_t *size)
{
    uint8_t quote = 0;
    *size = 0;
    while (words->at < words->end) {
        uint8_t byte = *words->at++;
        bool is_last = words->at == words->end;
        if (quote == 0 && (byte == ' ' || byte == '\t' || byte == '\r')) {
            break;
        }
        if (quote == 0 && (byte == '"' || byte == '\'')) {
            quote = byte;
            continue;
        }
        if (quote != 0 && byte == quote) {
            return is_last || isspace(*words->at);
        }
        if (quote != 0 && byte == '\\' && !is_last && (quote == '"' || *words->at == '\'')) {
            byte = take_escape(words);
        }
        if (out != NULL) {
            out[*size] = byte;
        }
        (*size)++;
    }
    return quote == 0;
}

static struct request *copy_words(const struct parser_progress *progress, struct words words)
{
    uint8_t *data = NULL;
    struct request *request = allocate_request(progress, &data);
    for (size_t i = 0; i < request->argc; i++) {
        size_t size = 0;
        find_word(&words);
        take_word(&words, data, &size);
        request->argv[i] = bytes_of(data, size);
        data += size;
    }
    return request;
}

static bool take_inline(struct request_parser *parser, struct bytes input, struct request **out)
{
    struct parser_progress *progress = &parser->progress;
    struct bytes line;
    if (!take_line(parser, input, '\n', "too big inline request", &line)) {
        return false;
    }
    const struct words all = {line.data, line.data + line.size};
    for (struct words words = all; find_word(&words); progress->argc++) {
        size_t size = 0;
        if (!take_word(&words, NULL, &size)) {
            return fail(parser, "unbalanced quotes in request");
        }
        progress->argument_bytes += size;
    }
    *out = progress->argc > 0 ? copy_words(progress, all) : NULL;
    return true;
}

/* ---- requests ---- */

static bool is_http(struct bytes name)
{
    const char *text = (const char *)name.data;
    return (name.size == 4 && strncasecmp(text, "post", 4) == 0) ||
           (name.size == 5 && strncasecmp(text, "host:", 5) == 0);
}

enum parser_status parser_next(struct request_parser *parser, struct bytes *input,
                               struct request **out)
{
    if (input->size == 0) {
        return PARSER_INCOMPLETE;
    }
    struct request *request = NULL;
    bool complete = input->data[0] == '*' ? take_array(parser, *input, &request)
                                          : take_inline(parser, *input, &request);
    if (!complete) {
        return parser->error[0] != '\0' ? PARSER_ERROR : PARSER_INCOMPLETE;
    }
    input->data += parser->progress.offset;
    input->size -= parser->progress.offset;
    parser->progress = (struct parser_progress){0};
    if (request == NULL) {
        return PARSER_EMPTY;
    }
    if (is_http(request->argv[0])) {
        free(request);
        return PARSER_HTTP;
    }
    *out = request;
    return PARSER_REQUEST;
}
