/* Join tokens. A machine without a certificate cannot use TLS, so it enrolls over plaintext. Both
 * sides prove with an HMAC that they know the token, and only public keys and certificates travel:
 *
 *     key           PBKDF2-HMAC-SHA256 of the token
 *     request MAC   HMAC-SHA256(key, "request" || JSON)
 *     response MAC  HMAC-SHA256(key, "response" || request MAC || JSON)
 *
 * A request contains a new public key, so its response is of no use for another request. An
 * eavesdropper can guess tokens offline, so the derivation is slow and guessable tokens are refused.
 * Thread-safe. */
#ifndef CONTROL_JOIN_TOKEN_H
#define CONTROL_JOIN_TOKEN_H

#include "base/bytes.h"
#include "base/error.h"

enum { JOIN_KEY_BYTES = 32, JOIN_MAC_BYTES = 32, JOIN_TOKEN_BYTES_MIN = 16, JOIN_TOKEN_BYTES = 33 };

#define JOIN_TOKEN_ADVICE                                                                          \
    "this join token is too short or too easy to guess; create one with 'openssl rand -hex 16'"

struct join_key {
    uint8_t bytes[JOIN_KEY_BYTES];
};

/* 128 random bits, in hexadecimal. */
void join_token_create(char out[JOIN_TOKEN_BYTES]);
/* Whether a password cracker would need fewer than 2^88 guesses, by zxcvbn's estimate. That accepts
 * 32 random hexadecimal digits, and refuses words, sequences and repetitions. */
bool join_token_is_guessable(const char *token);
/* Ignores surrounding white space. ERR_INVALID: see JOIN_TOKEN_ADVICE. */
int join_token_derive(const char *token, struct join_key *out) MUST_USE;

/* `request_mac` is empty for a request. */
void join_mac(const struct join_key *key, struct bytes request_mac, struct bytes json,
              uint8_t out[JOIN_MAC_BYTES]);
bool join_mac_matches(const struct join_key *key, struct bytes request_mac, struct bytes json,
                      struct bytes mac);

/* A key in hexadecimal, for JSON. */
void join_key_format(const struct join_key *key, char out[2 * JOIN_KEY_BYTES + 1]);
bool join_key_parse(const char *text, struct join_key *out);

#endif
