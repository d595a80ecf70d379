/* See join_token.h. */
#include "cluster/control/join_token.h"

#include "base/assert.h"

#include <ctype.h>
#include <limits.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <string.h>
#include <zxcvbn.h>

enum { ITERATIONS = 100000, STRENGTH_BITS_MIN = 88, ESTIMATED_BYTES_MAX = 128 };

static void format_hex(const uint8_t *bytes, size_t size, char *out)
{
    for (size_t i = 0; i < size; i++) {
        (void)snprintf(out + 2 * i, 3, "%02x", bytes[i]);
    }
}

bool join_token_is_guessable(const char *token)
{
    char start[ESTIMATED_BYTES_MAX + 1]; /* the estimate's cost grows faster than the length */
    (void)snprintf(start, sizeof(start), "%s", token);
    return ZxcvbnMatch(start, NULL, NULL) < STRENGTH_BITS_MIN;
}

void join_token_create(char out[JOIN_TOKEN_BYTES])
{
    do {
        uint8_t secret[JOIN_TOKEN_BYTES / 2];
        int ok = RAND_bytes(secret, sizeof(secret));
        ASSERT(ok == 1);
        format_hex(secret, sizeof(secret), out);
    } while (join_token_is_guessable(out));
}

int join_token_derive(const char *token, struct join_key *out)
{
    static const uint8_t salt[] = "shardkv join token";
    while (isspace((unsigned char)*token)) {
        token++;
    }
    size_t size = strlen(token);
    while (size > 0 && isspace((unsigned char)token[size - 1])) {
        size--;
    }
    if (size < JOIN_TOKEN_BYTES_MIN || size > INT_MAX) {
        return ERR_INVALID;
    }
    int ok = PKCS5_PBKDF2_HMAC(token, (int)size, salt, sizeof(salt) - 1, ITERATIONS, EVP_sha256(),
                               sizeof(out->bytes), out->bytes);
    ASSERT(ok == 1);
    return 0;
}

void join_mac(const struct join_key *key, struct bytes request_mac, struct bytes json,
              uint8_t out[JOIN_MAC_BYTES])
{
    struct buf text = {0};
    buf_append_bytes(&text, bytes_of_string(request_mac.size == 0 ? "request" : "response"));
    buf_append_bytes(&text, request_mac);
    buf_append_bytes(&text, json);
    const uint8_t *done =
        HMAC(EVP_sha256(), key->bytes, sizeof(key->bytes), text.data, text.size, out, NULL);
    ASSERT(done != NULL);
    buf_deinit(&text);
}

bool join_mac_matches(const struct join_key *key, struct bytes request_mac, struct bytes json,
                      struct bytes mac)
{
    uint8_t expected[JOIN_MAC_BYTES];
    join_mac(key, request_mac, json, expected);
    return mac.size == sizeof(expected) && CRYPTO_memcmp(mac.data, expected, mac.size) == 0;
}

void join_key_format(const struct join_key *key, char out[2 * JOIN_KEY_BYTES + 1])
{
    format_hex(key->bytes, sizeof(key->bytes), out);
}

bool join_key_parse(const char *text, struct join_key *out)
{
    size_t size = 0;
    return strlen(text) == 2 * sizeof(out->bytes) &&
           OPENSSL_hexstr2buf_ex(out->bytes, sizeof(out->bytes), &size, text, '\0') == 1 &&
           size == sizeof(out->bytes);
}
