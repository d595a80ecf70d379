/* See access.h. */
#include "proto/access.h"

#include "base/codec.h"

uint64_t roles_version_of(struct bytes bytes)
{
    struct reader reader = reader_of(bytes);
    uint8_t format = get_u8(&reader);
    bool is_known = format >= ROLES_FORMAT_FIRST && format <= ROLES_FORMAT_NEWEST;
    uint64_t version = get_varint(&reader);
    return is_known && !reader.failed ? version : 0;
}
