/* See change_marker.h. */
#include "proto/ranges/change_marker.h"

#include "proto/limits.h"

void change_marker_encode(const struct change_marker *marker, struct buf *value)
{
    put_u8(value, (uint8_t)marker->type);
    put_varint(value, marker->previous);
    put_varint(value, marker->other_shard);
    put_varint(value, marker->other_number);
    put_sized(value, marker->keys.end);
}

bool change_marker_decode(uint64_t number, struct bytes key, struct bytes value,
                          struct change_marker *out)
{
    struct reader reader = reader_of(value);
    uint8_t type = get_u8(&reader);
    out->type = (enum change_marker_type)type;
    out->previous = get_varint(&reader);
    uint64_t other_shard = get_varint(&reader);
    out->other_shard = (uint32_t)other_shard;
    out->other_number = get_varint(&reader);
    out->keys = (struct key_interval){key, get_sized(&reader, KEY_BYTES_MAX)};
    return reader_done(&reader) && type >= MARKER_OUT && type <= MARKER_DELETE &&
           out->previous < number && other_shard < SHARD_COUNT_MAX &&
           !key_interval_is_empty(out->keys);
}
