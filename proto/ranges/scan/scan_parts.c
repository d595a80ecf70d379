#include "proto/ranges/scan/scan_parts.h"

#include "proto/messages/messages.h"

static_assert((int)MSG_SCAN_REQUEST_PARTS_FIELD == (int)MSG_SCAN_RESPONSE_PARTS_FIELD,
              "one codec serves both messages");

void scan_parts_append(struct buf *message, struct bytes part)
{
    msg_scan_request_add_parts(&part, message);
}

static int take_part(void *context, const struct bytes *part)
{
    struct scan_parts *parts = context;
    if (parts->count == SCAN_PARTS_MAX) {
        return ERR_TOO_LARGE;
    }
    parts->items[parts->count++] = *part;
    return 0;
}

int scan_parts_decode(struct bytes message, struct scan_parts *out)
{
    out->count = 0;
    return msg_scan_request_each_parts(message, take_part, out);
}
