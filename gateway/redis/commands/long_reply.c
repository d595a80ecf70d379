#include "gateway/redis/commands/long_reply.h"

#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"

#include <stdio.h>

enum { CHUNK_BYTES = 64 * 1024 };

void long_reply_text(struct reply *reply, const char *header, struct bytes text, bool is_line)
{
    reply_raw(reply, bytes_of_string(header));
    for (size_t at = 0; at < text.size; at += CHUNK_BYTES) {
        size_t size = min_of(text.size - at, CHUNK_BYTES);
        reply_raw(reply, bytes_of(text.data + at, size));
        uint8_t *written = reply->buf.data + reply->buf.size - size;
        for (size_t i = 0; is_line && i < size; i++) {
            written[i] = written[i] == '\r' || written[i] == '\n' ? ' ' : written[i];
        }
        fiber_work(size);
    }
    reply_raw(reply, bytes_of_string("\r\n"));
}

void long_reply_bulk(struct reply *reply, struct bytes text, bool is_line)
{
    if (text.size <= CHUNK_BYTES && !is_line) {
        reply_bulk(reply, text);
        return;
    }
    char header[32];
    (void)snprintf(header, sizeof(header), "$%zu\r\n", text.size);
    long_reply_text(reply, header, text, is_line);
}
