/* See token.h. OpenSSL does what has to be secret. */
#include "server/auth/token.h"

#include "base/assert.h"
#include "base/mutant.h"
#include <openssl/crypto.h>
#include <openssl/rand.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <string.h>

static_assert((int)SHA256_DIGEST_LENGTH == (int)ROLES_HASH_BYTES, "the hash is a SHA-256");

static void hash(const uint8_t salt[ROLES_SALT_BYTES], const char *secret,
                 uint8_t out[ROLES_HASH_BYTES])
{
    uint8_t all[ROLES_SALT_BYTES + 2 * TOKEN_SECRET_BYTES];
    memcpy(all, salt, ROLES_SALT_BYTES);
    memcpy(all + ROLES_SALT_BYTES, secret, (size_t)2 * TOKEN_SECRET_BYTES);
    (void)SHA256(all, sizeof(all), out);
    OPENSSL_cleanse(all, sizeof(all));
}

void token_make(const char *user, char out[TOKEN_TEXT_BYTES_MAX], uint8_t stored[ROLES_TOKEN_BYTES])
{
    uint8_t secret[TOKEN_SECRET_BYTES];
    int drawn = RAND_bytes(secret, sizeof(secret));
    ASSERT(drawn == 1);
    drawn = RAND_bytes(stored, ROLES_SALT_BYTES);
    ASSERT(drawn == 1);
    int size = snprintf(out, TOKEN_TEXT_BYTES_MAX, "%s.", user);
    ASSERT_CMP(size, <=, ROLES_NAME_BYTES_MAX);
    for (size_t i = 0; i < sizeof(secret); i++) {
        snprintf(out + size + 2 * i, 3, "%02x", secret[i]);
    }
    hash(stored, out + size, stored + ROLES_SALT_BYTES);
    OPENSSL_cleanse(secret, sizeof(secret));
}

/* Takes as long if `token` is NULL. */
static bool matches(const uint8_t *token, const char *secret)
{
    const uint8_t none[ROLES_TOKEN_BYTES] = {0};
    const uint8_t *stored = token != NULL ? token : none;
    uint8_t found[ROLES_HASH_BYTES];
    hash(stored, secret, found);
    bool equal = CRYPTO_memcmp(found, stored + ROLES_SALT_BYTES, sizeof(found)) == 0;
    return (equal || MUTANT(token_not_verified)) && token != NULL;
}

const struct roles_user *token_user(const struct roles *roles, const char *text,
                                    char name[ROLES_NAME_BYTES_MAX], uint64_t *expires_ms)
{
    const char *dot = strrchr(text, '.');
    name[0] = '\0';
    if (dot == NULL || strlen(dot + 1) != (size_t)2 * TOKEN_SECRET_BYTES ||
        dot - text >= ROLES_NAME_BYTES_MAX) {
        return NULL;
    }
    memcpy(name, text, (size_t)(dot - text));
    name[dot - text] = '\0';
    const struct roles_user *user = roles_find_user(roles, name);
    bool is_current = matches(user != NULL && user->has_token ? user->token : NULL, dot + 1);
    bool is_old = matches(
        user != NULL && user->rotation.ends_ms != 0 ? user->rotation.old_token : NULL, dot + 1);
    if (user == NULL || (!is_current && !is_old)) {
        return NULL;
    }
    *expires_ms = is_current ? user->token_expires_ms : user->rotation.ends_ms;
    return user;
}
