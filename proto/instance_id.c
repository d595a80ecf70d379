/* See instance_id.h. */
#include "proto/instance_id.h"

#include "base/codec.h"

enum { WIRE_VARINT = 0, WIRE_FIXED64 = 1, WIRE_SIZED = 2, WIRE_FIXED32 = 5, WIRE_TYPE_BITS = 3 };
enum { INSTANCE_ID_TAG = 50 << WIRE_TYPE_BITS | WIRE_FIXED64 };

void instance_id_append(struct buf *request, uint64_t instance_id)
{
    if (instance_id != 0) {
        put_varint(request, INSTANCE_ID_TAG);
        put_u64(request, instance_id);
    }
}

uint64_t instance_id_of_request(struct bytes request)
{
    struct reader reader = reader_of(request);
    uint64_t instance_id = 0;
    while (!reader.failed && reader_left(&reader) > 0) {
        uint64_t tag = get_varint(&reader);
        switch (tag & ((1u << WIRE_TYPE_BITS) - 1)) {
        case WIRE_VARINT:
            (void)get_varint(&reader);
            break;
        case WIRE_FIXED64: {
            uint64_t value = get_u64(&reader);
            instance_id = tag == INSTANCE_ID_TAG ? value : instance_id;
            break;
        }
        case WIRE_SIZED:
            (void)get_sized(&reader, request.size);
            break;
        case WIRE_FIXED32:
            (void)get_u32(&reader);
            break;
        default:
            return 0;
        }
    }
    return reader.failed ? 0 : instance_id;
}
