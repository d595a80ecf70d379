/* See wire.h. */
#include "proto/roles/wire.h"

#include <stdio.h>
#include <string.h>

enum { WIRE_VARINT = 0, WIRE_FIXED64 = 1, WIRE_SIZED = 2, WIRE_FIXED32 = 5, WIRE_TYPE_BITS = 3 };
enum {
    TAG_READER = 38 << WIRE_TYPE_BITS | WIRE_VARINT,
    TAG_USER = 22 << WIRE_TYPE_BITS | WIRE_SIZED,
    TAG_ROLE = 23 << WIRE_TYPE_BITS | WIRE_SIZED,
};

struct field {
    uint64_t number;
    struct bytes bytes;
};

static bool find_field(struct bytes request, uint64_t wanted, struct field *out)
{
    struct reader reader = reader_of(request);
    while (!reader.failed && reader_left(&reader) > 0) {
        uint64_t tag = get_varint(&reader);
        *out = (struct field){0};
        switch (tag & ((1U << WIRE_TYPE_BITS) - 1)) {
        case WIRE_VARINT:
            out->number = get_varint(&reader);
            break;
        case WIRE_FIXED64:
            out->number = get_u64(&reader);
            break;
        case WIRE_FIXED32:
            out->number = get_u32(&reader);
            break;
        case WIRE_SIZED:
            out->bytes = get_sized(&reader, request.size);
            break;
        default:
            return false;
        }
        if (tag == wanted) {
            return !reader.failed;
        }
    }
    return false;
}

void roles_reader_append(struct buf *request, enum roles_reader reader)
{
    put_varint(request, TAG_READER);
    put_varint(request, reader);
}

enum roles_reader roles_reader_of_request(struct bytes request)
{
    struct field field;
    if (!find_field(request, TAG_READER, &field)) {
        return ROLES_READER_V0_4;
    }
    return field.number < ROLES_READER_DELTAS ? (enum roles_reader)field.number
                                              : ROLES_READER_DELTAS;
}

struct roles_filter roles_filter_of(const char *user, const char *role)
{
    struct roles_filter filter;
    (void)snprintf(filter.user, sizeof(filter.user), "%s", user);
    (void)snprintf(filter.role, sizeof(filter.role), "%s", role);
    return filter;
}

void roles_filter_append(struct buf *request, const struct roles_filter *filter)
{
    put_varint(request, TAG_USER);
    put_sized(request, bytes_of_string(filter->user));
    put_varint(request, TAG_ROLE);
    put_sized(request, bytes_of_string(filter->role));
}

static bool find_name(struct bytes request, uint64_t tag, char out[ROLES_NAME_BYTES_MAX])
{
    struct field field;
    bool found = find_field(request, tag, &field);
    memset(out, 0, ROLES_NAME_BYTES_MAX);
    if (found && field.bytes.size > 0 && field.bytes.size < ROLES_NAME_BYTES_MAX) {
        memcpy(out, field.bytes.data, field.bytes.size);
    }
    return found;
}

bool roles_filter_of_request(struct bytes request, struct roles_filter *out)
{
    bool has_user = find_name(request, TAG_USER, out->user);
    bool has_role = find_name(request, TAG_ROLE, out->role);
    return has_user || has_role;
}

void roles_update_encode(const struct roles_update *update, struct buf *out)
{
    put_u8(out, (uint8_t)update->kind);
    put_varint(out, update->version);
    put_sized(out, update->body);
}

bool roles_update_next(struct reader *list, struct roles_update *out)
{
    if (list->failed || reader_left(list) == 0) {
        return false;
    }
    uint8_t kind = get_u8(list);
    list->failed |= kind != ROLES_UPDATE_FULL && kind != ROLES_UPDATE_DELTA;
    out->kind = kind == ROLES_UPDATE_FULL ? ROLES_UPDATE_FULL : ROLES_UPDATE_DELTA;
    out->version = get_varint(list);
    out->body = get_sized(list, ROLES_BYTES_MAX);
    return !list->failed;
}

bool roles_message_is_list(struct bytes message)
{
    return message.size > 0 &&
           (message.data[0] == ROLES_UPDATE_FULL || message.data[0] == ROLES_UPDATE_DELTA);
}

uint64_t roles_message_version(struct bytes message)
{
    if (!roles_message_is_list(message)) {
        return roles_version_of(message);
    }
    struct reader list = reader_of(message);
    struct roles_update update = {0};
    while (roles_update_next(&list, &update)) {
    }
    return list.failed ? 0 : update.version;
}

void roles_message_queue(struct buf *list, struct bytes message)
{
    if (roles_message_is_list(message)) {
        buf_append_bytes(list, message);
        return;
    }
    buf_clear(list);
    roles_update_encode(
        &(struct roles_update){ROLES_UPDATE_FULL, roles_version_of(message), message}, list);
}
