/* See parser.h. A first pass validates and measures a request, and a second one copies it. */
#include "gateway/redis/protocol/parser.h"

#include "base/min_max.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    LENGTH_DIGITS_MAX = 18,   /* cannot overflow */
    SKIPPED_BYTES_MIN = 2048, /* skipping MULTI or SELECT would change the later commands */
    HEADER_WORK_BYTES = 32,   /* a header takes about as long as copying this much */
};

/* The steps below return false if they need more input, or after they have set an error. */
static bool fail(struct request_parser *parser, const char *text)
{
    snprintf(parser->error, sizeof(parser->error), "%s", text);
    return false;
}

static struct request *skipped_request(void)
{
    size_t size = sizeof(struct request) + sizeof(struct bytes);
    struct request *request = mem_alloc(size);
    *request = (struct request){.memory_bytes = size, .argc = 1, .skipped = true};
    request->argv[0] = bytes_of_string("");
    return request;
}

/* NULL: it must be skipped. */
static struct request *allocate_request(const struct request_parser *parser, uint8_t **data)
{
    const struct parser_progress *progress = &parser->progress;
    size_t header_bytes = sizeof(struct request) + progress->argc * sizeof(struct bytes);
    size_t size = header_bytes + progress->argument_bytes;
    if (progress->skips || (parser->admit != NULL && !parser->admit(parser->context, size))) {
        return NULL;
    }
    struct request *request = malloc(size);
    if (request != NULL) {
        *request = (struct request){.memory_bytes = size, .argc = progress->argc};
        *data = (uint8_t *)request + header_bytes;
    }
    return request;
}

static size_t turn_bytes(const struct request_parser *parser)
{
    return parser->turn_bytes_max != 0 ? parser->turn_bytes_max : SIZE_MAX;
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

static bool copy_array(struct request_parser *parser, const uint8_t *input)
{
    struct parser_progress *progress = &parser->progress;
    const uint8_t *at = input + progress->copy_offset;
    if (progress->copy_offset == 0) {
        skip_header(&at);
    }
    for (size_t work = 0; progress->copy_left > 0 || progress->copied_count < progress->argc;) {
        if (work >= turn_bytes(parser)) {
            progress->copy_offset = (size_t)(at - input);
            parser->paused = true;
            return false;
        }
        if (progress->copy_left == 0) {
            progress->copy_left = skip_header(&at);
            progress->request->argv[progress->copied_count++] =
                bytes_of(progress->copy_target, progress->copy_left);
        }
        size_t size = min_of(progress->copy_left, turn_bytes(parser));
        memcpy(progress->copy_target, at, size);
        progress->copy_target += size;
        progress->copy_left -= size;
        at += size + (progress->copy_left == 0 ? 2 : 0);
        work += size + HEADER_WORK_BYTES;
    }
    return true;
}

static bool take_array(struct request_parser *parser, struct bytes input, struct request **out)
{
    struct parser_progress *progress = &parser->progress;
    if (progress->argc == 0 && !take_array_header(parser, input)) {
        return false;
    }
    for (size_t work = 0; progress->header_count < progress->argc; work += HEADER_WORK_BYTES) {
        parser->paused = work >= turn_bytes(parser);
        if (parser->paused || !take_bulk_header(parser, input)) {
            return false;
        }
    }
    if (progress->offset > input.size || progress->argc == 0) {
        return progress->argc == 0;
    }
    if (progress->request == NULL) {
        progress->request = allocate_request(parser, &progress->copy_target);
    }
    *out = progress->request != NULL ? progress->request : skipped_request();
    return progress->request == NULL || copy_array(parser, input.data);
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

static struct request *copy_words(const struct request_parser *parser, struct words words)
{
    uint8_t *data = NULL;
    struct request *request = allocate_request(parser, &data);
    if (request == NULL) {
        return skipped_request();
    }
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
    *out = progress->argc > 0 ? copy_words(parser, all) : NULL;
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
    parser->paused = false;
    if (input->size == 0) {
        return PARSER_INCOMPLETE;
    }
    struct request *request = NULL;
    bool complete = parser->progress.skips || input->data[0] == '*'
                        ? take_array(parser, *input, &request)
                        : take_inline(parser, *input, &request);
    if (complete || parser->progress.skips) {
        size_t size = min_of(parser->progress.offset, input->size);
        *input = bytes_of(input->data + size, input->size - size);
        parser->progress.offset -= size;
    }
    if (!complete) {
        return parser->error[0] != '\0' ? PARSER_ERROR : PARSER_INCOMPLETE;
    }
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

bool parser_may_skip(const struct request_parser *parser)
{
    const struct parser_progress *progress = &parser->progress;
    return progress->skips || (progress->offset > SKIPPED_BYTES_MIN && progress->request == NULL);
}

void parser_skip(struct request_parser *parser)
{
    parser->progress.skips = true;
}

void parser_deinit(struct request_parser *parser)
{
    free(parser->progress.request);
    parser->progress = (struct parser_progress){0};
}
