/* See common.h. */
#include "gateway/redis/commands/server/common.h"

#include "gateway/common/runtime/fiber.h"

#include <ctype.h>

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
