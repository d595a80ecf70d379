/* See protobuf_item.h. */
#include "proto/etcd/protobuf_item.h"

#include <pb_decode.h>

static bool read_item(pb_istream_t *in, struct protobuf_item *item)
{
    pb_wire_type_t type = PB_WT_VARINT;
    bool is_at_end = false;
    *item = (struct protobuf_item){0};
    if (!pb_decode_tag(in, &type, &item->field_number, &is_at_end) || item->field_number == 0) {
        return false;
    }
    item->wire_type = type;
    if (type == PB_WT_VARINT) {
        return pb_decode_varint(in, &item->number);
    }
    if (type != PB_WT_STRING) {
        return pb_skip_field(in, type);
    }
    if (!pb_decode_varint(in, &item->number)) {
        return false;
    }
    item->bytes = bytes_of(in->state, item->number);
    return pb_read(in, NULL, item->bytes.size);
}

bool protobuf_read_item(struct bytes *rest, struct protobuf_item *item)
{
    pb_istream_t in = pb_istream_from_buffer(rest->data, rest->size);
    bool ok = read_item(&in, item);
    *rest = bytes_of(in.state, in.bytes_left);
    return ok;
}

bool protobuf_read_varint(struct bytes *rest, uint64_t *number)
{
    pb_istream_t in = pb_istream_from_buffer(rest->data, rest->size);
    bool ok = pb_decode_varint(&in, number);
    *rest = bytes_of(in.state, in.bytes_left);
    return ok;
}
