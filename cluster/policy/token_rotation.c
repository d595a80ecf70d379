/* See token_rotation.h. */
#include "cluster/policy/token_rotation.h"

#include "base/min_max.h"
#include "cluster/policy/roles.h"

#include <string.h>

static int begin(struct roles_user *user, const struct roles_change *change, const char **why)
{
    struct token_rotation *rotation = &user->rotation;
    if (change->token.size != ROLES_TOKEN_BYTES || change->keep_old_ms == 0 ||
        max_of(change->keep_old_ms, change->ttl_ms) > INT64_MAX / 2) {
        *why = "a rotation needs a token's hash, and must last at least 1 ms";
        return ERR_INVALID;
    }
    /* Either token may be the one in use, so only the operator can choose. */
    if (rotation->ends_ms > change->at_ms) {
        *why = "a token rotation is already in progress; keep its new token with 'shardctl user "
               "finish-rotation', or its old one with 'shardctl user cancel-rotation'";
        return ERR_EXISTS;
    }
    if (user->has_token) {
        rotation->ends_ms =
            min_of(change->at_ms + change->keep_old_ms,
                   user->token_expires_ms != 0 ? user->token_expires_ms : UINT64_MAX);
        rotation->old_expires_ms = user->token_expires_ms;
        memcpy(rotation->old_token, user->token, ROLES_TOKEN_BYTES);
    }
    user->has_token = true;
    user->token_expires_ms = change->ttl_ms != 0 ? change->at_ms + change->ttl_ms : 0;
    memcpy(user->token, change->token.data, ROLES_TOKEN_BYTES);
    return 0;
}

static int cancel(struct roles_user *user, uint64_t now_ms, const char **why)
{
    if (user->rotation.ends_ms <= now_ms) {
        *why = "no token rotation is in progress";
        return ERR_NOT_FOUND;
    }
    user->token_expires_ms = user->rotation.old_expires_ms;
    memcpy(user->token, user->rotation.old_token, ROLES_TOKEN_BYTES);
    user->rotation = (struct token_rotation){0};
    return 0;
}

int token_rotation_change(struct roles_user *user, const struct roles_change *change,
                          const char **why)
{
    switch (change->rotation) {
    case ROLES_ROTATION_BEGIN:
        return begin(user, change, why);
    case ROLES_ROTATION_FINISH:
        user->rotation = (struct token_rotation){0};
        return 0;
    case ROLES_ROTATION_CANCEL:
        return cancel(user, change->at_ms, why);
    case ROLES_ROTATION_NONE:
        break;
    }
    *why = "this server version does not know that step of a rotation";
    return ERR_UNSUPPORTED;
}

void token_rotation_encode(const struct token_rotation *rotation, struct buf *out)
{
    put_varint(out, rotation->ends_ms);
    if (rotation->ends_ms != 0) {
        put_sized(out, bytes_of(rotation->old_token, ROLES_TOKEN_BYTES));
        put_varint(out, rotation->old_expires_ms);
    }
}

bool token_rotation_decode(struct reader *reader, struct token_rotation *out)
{
    *out = (struct token_rotation){.ends_ms = get_varint(reader)};
    if (out->ends_ms != 0) {
        struct bytes token = get_sized(reader, ROLES_TOKEN_BYTES);
        if (token.size != ROLES_TOKEN_BYTES) {
            return false;
        }
        memcpy(out->old_token, token.data, token.size);
        out->old_expires_ms = get_varint(reader);
    }
    return !reader->failed;
}
