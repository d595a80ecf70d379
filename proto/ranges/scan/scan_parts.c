#include "proto/ranges/scan/scan_parts.h"

#include "base/codec.h"
#include "proto/messages/messages_parts.h"

enum { PARTS_TAG = shardkv_v1_ScanRequest_parts_tag };
_Static_assert(PARTS_TAG == shardkv_v1_ScanResponse_parts_tag, "one codec serves both messages");

void scan_parts_append(struct buf *message, struct bytes part)
{
    put_varint(message, PARTS_TAG << 3 | PB_WT_STRING);
    put_sized(message, part);
}

int scan_parts_decode(struct bytes message, struct scan_parts *out)
{
    pb_istream_t stream = pb_istream_from_buffer(message.data, message.size);
    pb_wire_type_t type;
    uint32_t tag;
    bool is_done = false;
    out->count = 0;
    while (pb_decode_tag(&stream, &type, &tag, &is_done)) {
        uint32_t size = 0;
        bool is_valid = tag != PARTS_TAG
                            ? pb_skip_field(&stream, type)
                            : type == PB_WT_STRING && pb_decode_varint32(&stream, &size) &&
                                  pb_read(&stream, NULL, size);
        if (!is_valid) {
            return ERR_PROTOCOL;
        }
        if (tag != PARTS_TAG) {
            continue;
        }
        if (out->count == SCAN_PARTS_MAX) {
            return ERR_TOO_LARGE;
        }
        out->items[out->count++] =
            bytes_of(message.data + (message.size - stream.bytes_left - size), size);
    }
    return is_done ? 0 : ERR_PROTOCOL;
}
