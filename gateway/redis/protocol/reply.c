#include "gateway/redis/protocol/reply.h"

#include "gateway/common/memory/byte_queue.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum { NUMBER_BYTES_MAX = 32, ERROR_BYTES_MAX = 4096 };

void reply_raw(struct reply *reply, struct bytes encoded)
{
    if (reply->overflow != NULL && reply->buf.size + encoded.size > REPLY_BYTES_MAX) {
        reply->overflow(reply->context);
    }
    if (reply->grows != NULL) {
        reply->grows(reply->context, encoded.size);
        if (!buffer_try_reserve(&reply->buf, encoded.size)) {
            reply->grows(reply->context, SIZE_MAX / 2);
        }
    }
    buf_append_bytes(&reply->buf, encoded);
}

static void put_literal(struct reply *reply, const char *text)
{
    reply_raw(reply, bytes_of(text, strlen(text)));
}

static void put_number(struct reply *reply, char type, int64_t value)
{
    char text[NUMBER_BYTES_MAX];
    size_t at = sizeof(text);
    uint64_t magnitude = value < 0 ? 0 - (uint64_t)value : (uint64_t)value;
    text[--at] = '\n';
    text[--at] = '\r';
    do {
        text[--at] = (char)('0' + magnitude % 10);
        magnitude /= 10;
    } while (magnitude > 0);
    if (value < 0) {
        text[--at] = '-';
    }
    text[--at] = type;
    reply_raw(reply, bytes_of(text + at, sizeof(text) - at));
}

static void put_line(struct reply *reply, const char *type, const char *text)
{
    put_literal(reply, type);
    size_t start = reply->buf.size;
    put_literal(reply, text);
    for (size_t i = start; i < reply->buf.size; i++) {
        if (reply->buf.data[i] == '\r' || reply->buf.data[i] == '\n') {
            reply->buf.data[i] = ' ';
        }
    }
    put_literal(reply, "\r\n");
}

void reply_ok(struct reply *reply)
{
    put_literal(reply, "+OK\r\n");
}

void reply_status(struct reply *reply, const char *text)
{
    put_line(reply, "+", text);
}

void reply_error(struct reply *reply, const char *format, ...)
{
    char text[ERROR_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    put_line(reply, "-", text);
}

void reply_integer(struct reply *reply, int64_t value)
{
    put_number(reply, ':', value);
}

void reply_bulk(struct reply *reply, struct bytes value)
{
    put_number(reply, '$', (int64_t)value.size);
    reply_raw(reply, value);
    put_literal(reply, "\r\n");
}

void reply_text(struct reply *reply, const char *text)
{
    reply_bulk(reply, bytes_of_string(text));
}

void reply_verbatim(struct reply *reply, struct bytes text)
{
    if (!reply->resp3) {
        reply_bulk(reply, text);
        return;
    }
    put_number(reply, '=', (int64_t)(strlen("txt:") + text.size));
    put_literal(reply, "txt:");
    reply_raw(reply, text);
    put_literal(reply, "\r\n");
}

void reply_double(struct reply *reply, double value)
{
    char text[NUMBER_BYTES_MAX];
    (void)snprintf(text, sizeof(text), "%.17g", value);
    if (reply->resp3) {
        put_line(reply, ",", text);
    } else {
        reply_text(reply, text);
    }
}

void reply_null(struct reply *reply)
{
    put_literal(reply, reply->resp3 ? "_\r\n" : "$-1\r\n");
}

void reply_null_array(struct reply *reply)
{
    put_literal(reply, reply->resp3 ? "_\r\n" : "*-1\r\n");
}

void reply_array(struct reply *reply, size_t count)
{
    put_number(reply, '*', (int64_t)count);
}

void reply_set(struct reply *reply, size_t count)
{
    put_number(reply, reply->resp3 ? '~' : '*', (int64_t)count);
}

void reply_map(struct reply *reply, size_t count)
{
    put_number(reply, reply->resp3 ? '%' : '*', (int64_t)(reply->resp3 ? count : 2 * count));
}

void reply_push(struct reply *reply, size_t count)
{
    put_number(reply, reply->resp3 ? '>' : '*', (int64_t)count);
}
