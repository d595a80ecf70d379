#include "gateway/redis/commands/arguments.h"

#include "proto/counter.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { FLOAT_TEXT_BYTES = 5 * 1024 }; /* holds the largest long double without an exponent */

bool argument_is(struct bytes argument, const char *word)
{
    return argument.size == strlen(word) &&
           strncasecmp((const char *)argument.data, word, argument.size) == 0;
}

bool text_to_integer(struct bytes text, int64_t *out)
{
    return counter_parse(text, out) == 0;
}

static bool copy_float_text(struct bytes text, char copy[FLOAT_TEXT_BYTES])
{
    if (text.size == 0 || text.size >= FLOAT_TEXT_BYTES || isspace(text.data[0])) {
        return false;
    }
    memcpy(copy, text.data, text.size);
    copy[text.size] = '\0';
    errno = 0;
    return true;
}

/* A subnormal result also sets ERANGE, but is valid. */
static bool is_valid_float(long double value)
{
    return !isnan(value) && !(errno == ERANGE && (isinf(value) || value == 0));
}

bool text_to_double(struct bytes text, double *out)
{
    char copy[FLOAT_TEXT_BYTES];
    char *end = NULL;
    if (!copy_float_text(text, copy)) {
        return false;
    }
    *out = strtod(copy, &end);
    return end == copy + text.size && is_valid_float(*out);
}

bool text_to_long_double(struct bytes text, long double *out)
{
    char copy[FLOAT_TEXT_BYTES];
    char *end = NULL;
    if (!copy_float_text(text, copy)) {
        return false;
    }
    *out = strtold(copy, &end);
    return end == copy + text.size && is_valid_float(*out);
}

struct bytes text_of_integer(struct tx *tx, int64_t value)
{
    return counter_format(value, tx_scratch(tx, COUNTER_BYTES_MAX, 1));
}

struct bytes text_of_long_double(struct tx *tx, long double value)
{
    char *text = tx_scratch(tx, FLOAT_TEXT_BYTES, 1);
    size_t size = (size_t)snprintf(text, FLOAT_TEXT_BYTES, "%.17Lf", value);
    while (text[size - 1] == '0') {
        size--;
    }
    struct bytes result = bytes_of(text, text[size - 1] == '.' ? size - 1 : size);
    return argument_is(result, "-0") ? bytes_of_string("0") : result;
}

bool call_integer(struct call *call, size_t index, int64_t *out)
{
    return call_integer_between(call, index, INT64_MIN, INT64_MAX, NULL, out);
}

bool call_integer_between(struct call *call, size_t index, int64_t min, int64_t max,
                          const char *error, int64_t *out)
{
    bool is_integer = text_to_integer(call->argv[index], out);
    if (is_integer && *out >= min && *out <= max) {
        return true;
    }
    if (error != NULL || !is_integer) {
        reply_error(call->reply, "%s", error != NULL ? error : ERROR_NOT_INTEGER);
    } else {
        reply_error(call->reply,
                    "ERR value is out of range, value must between %" PRId64 " and %" PRId64, min,
                    max);
    }
    return false;
}

bool call_double(struct call *call, size_t index, double *out)
{
    if (!text_to_double(call->argv[index], out)) {
        reply_error(call->reply, ERROR_NOT_FLOAT);
        return false;
    }
    return true;
}

bool call_timeout_ms(struct call *call, size_t index, uint64_t *out)
{
    long double seconds = 0;
    if (!text_to_long_double(call->argv[index], &seconds)) {
        reply_error(call->reply, "ERR timeout is not a float or out of range");
        return false;
    }
    long double timeout_ms = ceill(seconds * 1000);
    if (timeout_ms < 0) {
        reply_error(call->reply, "ERR timeout is negative");
        return false;
    }
    if (timeout_ms > (long double)(INT64_MAX - tx_now_ms(call->tx))) {
        reply_error(call->reply, "ERR timeout is out of range");
        return false;
    }
    *out = (uint64_t)timeout_ms;
    return true;
}

void call_wrong_arity(struct call *call)
{
    reply_error(call->reply, "ERR wrong number of arguments for '%s' command", call->command->name);
}

struct object *call_object(struct call *call, size_t index, enum object_type type)
{
    struct object *object = tx_get(call->tx, call->db, call->argv[index]);
    if (object->type != type && object->type != OBJECT_NONE) {
        reply_error(call->reply, ERROR_WRONG_TYPE);
        return NULL;
    }
    return object;
}

struct rank_range rank_range_of(int64_t start, int64_t stop, uint64_t length)
{
    int64_t end = (int64_t)length;
    start = start < 0 ? start + end : start;
    stop = stop < 0 ? stop + end : stop;
    start = start < 0 ? 0 : start;
    stop = stop >= end ? end - 1 : stop;
    if (start > stop) {
        return (struct rank_range){0, 0};
    }
    return (struct rank_range){(uint64_t)start, (uint64_t)(stop - start + 1)};
}
