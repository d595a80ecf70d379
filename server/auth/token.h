/* Tokens: "USER.SECRET", where SECRET is 64 hexadecimal digits, drawn at random. What is kept of
 * one is a random salt and the SHA-256 of the salt and the secret's digits (cluster/policy/roles.h): a
 * secret of 256 bits cannot be guessed, so a hash that is slow to make would add nothing. */
#ifndef AUTH_TOKEN_H
#define AUTH_TOKEN_H

#include "cluster/policy/roles.h"

enum {
    TOKEN_SECRET_BYTES = 32,
    TOKEN_TEXT_BYTES_MAX = ROLES_NAME_BYTES_MAX + 1 + 2 * TOKEN_SECRET_BYTES,
};

/* A new token for a user, and what is to be kept of it. */
void token_make(const char *user, char out[TOKEN_TEXT_BYTES_MAX],
                uint8_t stored[ROLES_TOKEN_BYTES]);
/* The user whose token it is; NULL: nobody's. Takes as long for a wrong one as for a right one,
 * whether there is such a user or not. `name`: the user that it names, "" when it is no token.
 * With a user, *expires_ms is the Unix time from which the caller must refuse the token; 0: never. */
const struct roles_user *token_user(const struct roles *roles, const char *text,
                                    char name[ROLES_NAME_BYTES_MAX], uint64_t *expires_ms);

#endif
