/* See wire.h. */
#include "proto/roles/wire.h"

#include <stdio.h>
#include <string.h>

struct roles_filter roles_filter_of(const char *user, const char *role)
{
    struct roles_filter filter;
    (void)snprintf(filter.user, sizeof(filter.user), "%s", user);
    (void)snprintf(filter.role, sizeof(filter.role), "%s", role);
    return filter;
}

void roles_filter_to_request(const struct roles_filter *filter,
                             struct msg_query_roles_request *request)
{
    request->has_user = request->has_role = true;
    request->user = bytes_of_string(filter->user);
    request->role = bytes_of_string(filter->role);
}

bool roles_filter_of_request(const struct msg_query_roles_request *request,
                             struct roles_filter *out)
{
    *out = (struct roles_filter){};
    memcpy(out->user, request->user.size > 0 ? request->user.data : (const uint8_t *)"",
           request->user.size);
    memcpy(out->role, request->role.size > 0 ? request->role.data : (const uint8_t *)"",
           request->role.size);
    return request->has_user || request->has_role;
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
