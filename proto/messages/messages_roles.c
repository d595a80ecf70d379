/* The messages about users, roles and quotas: see messages.h.
 *
 * Thread: any; no state. */
#include "proto/messages/messages_parts.h"

#include "base/assert.h"

static_assert((int)ROLES_ENABLE == (int)shardkv_v1_ChangeRolesRequest_Kind_ENABLE &&
                  (int)ROLES_RESTORE == (int)shardkv_v1_ChangeRolesRequest_Kind_RESTORE,
              "the numbers are those of the .proto");

void msg_change_roles_request_encode(const struct msg_change_roles_request *message,
                                     struct buf *out)
{
    const struct roles_change *change = &message->change;
    shardkv_v1_ChangeRolesRequest pb = shardkv_v1_ChangeRolesRequest_init_zero;
    struct bytes user = wire_text_view(change->user, sizeof(change->user));
    struct bytes role = wire_text_view(change->role, sizeof(change->role));
    struct bytes by = wire_text_view(change->by, sizeof(change->by));
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.kind = (shardkv_v1_ChangeRolesRequest_Kind)change->kind;
    pb.rights = change->rights;
    pb.at_ms = change->at_ms;
    pb.foundation = change->foundation;
    pb.operations = change->operations;
    pb.bytes = change->bytes;
    wire_put_bytes(&pb.user, &user);
    wire_put_bytes(&pb.role, &role);
    wire_put_bytes(&pb.prefix, &change->prefix);
    wire_put_bytes(&pb.token, &change->token);
    wire_put_bytes(&pb.by, &by);
    wire_put_bytes(&pb.state, &change->state);
    wire_put_bytes(&pb.certificate, &change->certificate);
    wire_put_bytes(&pb.hosts, &change->hosts);
    pb.secret = change->secret;
    pb.rotation = (shardkv_v1_ChangeRolesRequest_Rotation)change->rotation;
    pb.keep_old_ms = change->keep_old_ms;
    pb.ttl_ms = change->ttl_ms;
    wire_encode(shardkv_v1_ChangeRolesRequest_fields, &pb, out);
}

int msg_change_roles_request_decode(struct bytes bytes, struct msg_change_roles_request *out)
{
    shardkv_v1_ChangeRolesRequest pb = shardkv_v1_ChangeRolesRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct roles_change *change = &out->change;
    struct wire_text user;
    struct wire_text role;
    struct wire_text by;
    struct wire_bytes prefix;
    struct wire_bytes token;
    struct wire_bytes state;
    struct wire_bytes certificate;
    struct wire_bytes hosts;
    *out = (struct msg_change_roles_request){0};
    wire_bind_text(&pb.user, &user, &decoder, WIRE_TEXT, change->user, sizeof(change->user));
    wire_bind_text(&pb.role, &role, &decoder, WIRE_TEXT, change->role, sizeof(change->role));
    wire_bind_text(&pb.by, &by, &decoder, WIRE_TEXT, change->by, sizeof(change->by));
    wire_bind_bytes(&pb.prefix, &prefix, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.token, &token, &decoder, ROLES_TOKEN_BYTES);
    wire_bind_bytes(&pb.state, &state, &decoder, ROLES_BYTES_MAX);
    wire_bind_bytes(&pb.certificate, &certificate, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.hosts, &hosts, &decoder, ROLES_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_ChangeRolesRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    change->kind = (enum roles_change_kind)pb.kind;
    change->rights = pb.rights;
    change->at_ms = pb.at_ms;
    change->operations = pb.operations;
    change->bytes = pb.bytes;
    change->prefix = prefix.view;
    change->token = token.view;
    change->state = state.view;
    change->certificate = certificate.view;
    change->hosts = hosts.view;
    change->secret = pb.secret;
    change->rotation = (enum roles_rotation)pb.rotation;
    change->keep_old_ms = pb.keep_old_ms;
    change->ttl_ms = pb.ttl_ms;
    change->foundation = pb.foundation;
    return 0;
}

void msg_query_roles_request_encode(const struct msg_query_roles_request *message, struct buf *out)
{
    shardkv_v1_QueryRolesRequest pb = shardkv_v1_QueryRolesRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.with_quotas = message->with_quotas;
    pb.with_credentials = message->with_credentials;
    pb.with_rotations = message->with_rotations;
    wire_encode(shardkv_v1_QueryRolesRequest_fields, &pb, out);
}

int msg_query_roles_request_decode(struct bytes bytes, struct msg_query_roles_request *out)
{
    shardkv_v1_QueryRolesRequest pb = shardkv_v1_QueryRolesRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_QueryRolesRequest_fields, &pb);
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
        out->with_quotas = pb.with_quotas;
        out->with_credentials = pb.with_credentials;
        out->with_rotations = pb.with_rotations;
    }
    return error;
}

void msg_query_roles_response_encode(const struct msg_query_roles_response *message,
                                     struct buf *out)
{
    shardkv_v1_QueryRolesResponse pb = shardkv_v1_QueryRolesResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_put_bytes(&pb.roles, &message->roles);
    wire_put_bytes(&pb.quota_uses, &message->quota_uses);
    pb.silent_groups = message->silent_groups;
    wire_encode(shardkv_v1_QueryRolesResponse_fields, &pb, out);
}

int msg_query_roles_response_decode(struct bytes bytes, struct msg_query_roles_response *out)
{
    shardkv_v1_QueryRolesResponse pb = shardkv_v1_QueryRolesResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes roles;
    struct wire_bytes uses;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.roles, &roles, &decoder, ROLES_BYTES_MAX);
    wire_bind_bytes(&pb.quota_uses, &uses, &decoder, QUOTA_USES_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_QueryRolesResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    out->roles = roles.view;
    out->quota_uses = uses.view;
    out->silent_groups = pb.silent_groups;
    return 0;
}

void msg_share_quotas_request_encode(const struct msg_share_quotas_request *message,
                                     struct buf *out)
{
    shardkv_v1_ShareQuotasRequest pb = shardkv_v1_ShareQuotasRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.group_id = message->group_id;
    wire_put_bytes(&pb.quota_uses, &message->quota_uses);
    wire_encode(shardkv_v1_ShareQuotasRequest_fields, &pb, out);
}

int msg_share_quotas_request_decode(struct bytes bytes, struct msg_share_quotas_request *out)
{
    shardkv_v1_ShareQuotasRequest pb = shardkv_v1_ShareQuotasRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes uses;
    wire_bind_bytes(&pb.quota_uses, &uses, &decoder, QUOTA_USES_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_ShareQuotasRequest_fields, &pb);
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
        out->group_id = pb.group_id;
        out->quota_uses = uses.view;
    }
    return error;
}

void msg_share_quotas_response_encode(const struct msg_share_quotas_response *message,
                                      struct buf *out)
{
    shardkv_v1_ShareQuotasResponse pb = shardkv_v1_ShareQuotasResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_put_bytes(&pb.quota_uses, &message->quota_uses);
    pb.silent_groups = message->silent_groups;
    wire_encode(shardkv_v1_ShareQuotasResponse_fields, &pb, out);
}

int msg_share_quotas_response_decode(struct bytes bytes, struct msg_share_quotas_response *out)
{
    shardkv_v1_ShareQuotasResponse pb = shardkv_v1_ShareQuotasResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes uses;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.quota_uses, &uses, &decoder, QUOTA_USES_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_ShareQuotasResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->quota_uses = uses.view;
        out->silent_groups = pb.silent_groups;
    }
    return error;
}
