/* Writes replies in RESP2 or RESP3. In RESP2, each RESP3 type becomes what Redis sends instead. */
#ifndef REDIS_PROTOCOL_REPLY_H
#define REDIS_PROTOCOL_REPLY_H

#include "base/bytes.h"

enum { REPLY_BYTES_MAX = 512 * 1024 * 1024 };

struct reply {
    struct buf buf;
    bool resp3;
    /* If set, it is called when `buf` would exceed REPLY_BYTES_MAX, and must not return. */
    void (*overflow)(void *context);
    /* If set, it is called before `buf` grows by `size` bytes, and need not return. If the
     * allocation fails, it is called again with an impossible size, and must not return. */
    void (*grows)(void *context, size_t size);
    void *context;
};

void reply_raw(struct reply *reply, struct bytes encoded);
void reply_ok(struct reply *reply);
/* These two replace line breaks with spaces. An error starts with its code: "ERR syntax error". */
void reply_status(struct reply *reply, const char *text);
void reply_error(struct reply *reply, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void reply_integer(struct reply *reply, int64_t value);
void reply_bulk(struct reply *reply, struct bytes value);
void reply_text(struct reply *reply, const char *text); /* as a bulk string */
void reply_verbatim(struct reply *reply, struct bytes text);
void reply_double(struct reply *reply, double value);
void reply_null(struct reply *reply);
void reply_null_array(struct reply *reply);

/* Headers, which the caller follows with `count` elements, or for a map with `count` pairs. */
void reply_array(struct reply *reply, size_t count);
void reply_set(struct reply *reply, size_t count);
void reply_map(struct reply *reply, size_t count);
void reply_push(struct reply *reply, size_t count);

#endif
