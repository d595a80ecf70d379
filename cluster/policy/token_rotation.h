/* During a *rotation*, a user has two valid tokens, so that applications can change to the new one
 * without downtime. Pure. */
#ifndef CLUSTER_POLICY_TOKEN_ROTATION_H
#define CLUSTER_POLICY_TOKEN_ROTATION_H

#include "base/codec.h"
#include "proto/generated/shardkv.h"

struct roles_user;

/* Times are Unix times. */
struct token_rotation {
    uint64_t ends_ms; /* the old token is valid until then; 0: there is none */
    uint8_t old_token[ROLES_TOKEN_BYTES];
    uint64_t old_expires_ms; /* its own expiry, which a cancellation restores; 0: never */
};

/* Applies a ROLES_USER_ROTATE. A failure changes nothing, and sets *why to a static text. */
int token_rotation_change(struct roles_user *user, const struct roles_change *change,
                          const char **why) MUST_USE;

/* varint ends_ms; unless that is 0: sized old_token, varint old_expires_ms */
void token_rotation_encode(const struct token_rotation *rotation, struct buf *out);
bool token_rotation_decode(struct reader *reader, struct token_rotation *out) MUST_USE;

#endif
