#include "gateway/redis/commands/pattern.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

enum { SCAN_COUNT_DEFAULT = 10, CURSOR_TEXT_BYTES = 64, STEP_WORK = 4 };

/* The bounds may be in either order. Redis compares them as plain chars, which may be signed. */
static bool is_between(char a, char b, char byte)
{
    return (a <= byte && byte <= b) || (b <= byte && byte <= a);
}

/* Advances *at, which is after a "[", past the class. An unclosed class ends with the pattern. */
static bool class_matches(struct bytes pattern, size_t *at, uint8_t byte)
{
    bool negated = *at < pattern.size && pattern.data[*at] == '^';
    bool found = false;
    *at += negated;
    while (*at < pattern.size && pattern.data[*at] != ']') {
        fiber_work(STEP_WORK);
        const uint8_t *item = pattern.data + *at;
        size_t left = pattern.size - *at;
        if (left >= 2 && item[0] == '\\') {
            found |= item[1] == byte;
            *at += 2;
        } else if (left >= 3 && item[1] == '-') {
            found |= is_between((char)item[0], (char)item[2], (char)byte);
            *at += 3;
        } else {
            found |= item[0] == byte;
            *at += 1;
        }
    }
    *at += *at < pattern.size;
    return found != negated;
}

/* Advances *at past one element other than "*". */
static bool element_matches(struct bytes pattern, size_t *at, uint8_t byte)
{
    uint8_t first = pattern.data[(*at)++];
    if (first == '[') {
        return class_matches(pattern, at, byte);
    }
    if (first == '\\' && *at < pattern.size) {
        return pattern.data[(*at)++] == byte;
    }
    return first == '?' || first == byte;
}

/* Every other element matches exactly one byte, so only the latest "*" needs backtracking. */
bool pattern_matches(struct bytes pattern, struct bytes text)
{
    size_t at = 0;
    size_t after_star = 0;
    size_t retry_from = 0;
    if (text.size == 0 && pattern.size > 1) {
        return false; /* in Redis, even "**" does not match it */
    }
    for (size_t i = 0; i < text.size;) {
        fiber_work(STEP_WORK);
        if (at < pattern.size && pattern.data[at] == '*') {
            after_star = ++at;
            retry_from = i;
            if (at == pattern.size) {
                return true;
            }
        } else if (at < pattern.size && element_matches(pattern, &at, text.data[i])) {
            i++;
        } else if (after_star > 0) {
            at = after_star;
            i = ++retry_from;
        } else {
            return false;
        }
    }
    while (at < pattern.size && pattern.data[at] == '*') {
        fiber_work(STEP_WORK);
        at++;
    }
    return at == pattern.size;
}

struct bytes pattern_literal_prefix(struct bytes pattern)
{
    static const char special[] = {'*', '?', '[', '\\'};
    size_t size = 0;
    while (size < pattern.size && size <= SKV_KEY_BYTES_MAX &&
           memchr(special, pattern.data[size], sizeof(special)) == NULL) {
        size++;
    }
    return bytes_of(pattern.data, size);
}

/* Unlike other integers, a cursor may have a sign or leading zeros. */
bool call_scan_cursor(struct call *call, size_t index, uint64_t *out)
{
    struct bytes argument = call->argv[index];
    char text[CURSOR_TEXT_BYTES] = "";
    char *end = NULL;
    if (argument.size > 0 && argument.size < sizeof(text)) {
        memcpy(text, argument.data, argument.size);
    }
    errno = 0;
    *out = strtoull(text, &end, 10);
    if (argument.size >= sizeof(text) || errno == ERANGE || *end != '\0' ||
        isspace((unsigned char)text[0])) {
        reply_error(call->reply, "ERR invalid cursor");
        return false;
    }
    return true;
}

bool call_scan_arguments(struct call *call, size_t first, bool allow_type,
                         struct scan_arguments *out)
{
    *out = (struct scan_arguments){.pattern = bytes_of_string("*"), .count = SCAN_COUNT_DEFAULT};
    size_t at = first;
    for (; at + 1 < call->argc; at += 2) {
        if (argument_is(call->argv[at], "count")) {
            int64_t count = 0;
            if (!call_integer(call, at + 1, &count)) {
                return false;
            }
            if (count < 1) {
                break;
            }
            out->count = (uint64_t)count;
        } else if (argument_is(call->argv[at], "match")) {
            out->pattern = call->argv[at + 1];
        } else if (allow_type && argument_is(call->argv[at], "type")) {
            out->has_type = true;
            out->type = call->argv[at + 1];
        } else {
            break;
        }
    }
    if (at < call->argc) {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    return true;
}
