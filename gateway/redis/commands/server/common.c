/* See common.h. */
#include "gateway/redis/commands/server/common.h"

#include "gateway/common/runtime/fiber.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { LABEL_BYTES_MAX = 4096 };

struct redis_connection *call_connection(struct call *call)
{
    if (call->session->connection == NULL) {
        reply_error(call->reply, "ERR the connection is closed");
    }
    return call->session->connection;
}

bool call_set_label(struct call *call, char **label, struct bytes value, const char *subject)
{
    if (value.size > LABEL_BYTES_MAX) {
        reply_error(call->reply, "ERR %s cannot exceed %d bytes.", subject, LABEL_BYTES_MAX);
        return false;
    }
    for (size_t i = 0; i < value.size; i++) {
        if (!isgraph(value.data[i])) {
            reply_error(call->reply,
                        "ERR %s cannot contain spaces, newlines or special characters.", subject);
            return false;
        }
    }
    free(*label);
    *label = value.size > 0 ? memcpy(mem_calloc(value.size + 1, 1), value.data, value.size) : NULL;
    return true;
}

static void free_text(void *text, bool committed)
{
    (void)committed;
    buf_deinit(text);
}

struct buf *call_text_buffer(struct call *call)
{
    struct buf *text = tx_alloc(call->tx, sizeof(*text));
    buf_init(text);
    tx_cleanup(call->tx, free_text, text);
    return text;
}

void call_reply_text_buffer(struct call *call, struct buf *text)
{
    reply_verbatim(call->reply, buf_view(text));
    buf_deinit(text);
}

struct bytes call_lowercase(struct call *call, size_t index)
{
    struct bytes argument = call->argv[index];
    uint8_t *copy = tx_scratch(call->tx, argument.size, 1);
    for (size_t i = 0; i < argument.size; i++) {
        fiber_work(1);
        copy[i] = (uint8_t)tolower(argument.data[i]);
    }
    return bytes_of(copy, argument.size);
}
