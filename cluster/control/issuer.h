/* The built-in certificate authority: P-256 keys and X.509 certificates, all as PEM. Functions append
 * to `out`. Thread-safe. */
#ifndef CONTROL_ISSUER_H
#define CONTROL_ISSUER_H

#include "base/bytes.h"
#include "base/error.h"

#define ISSUER_DAY_MS     (UINT64_C(24) * 3600 * 1000)
#define ISSUER_TTL_MS_MAX (3650 * ISSUER_DAY_MS)

#define ISSUER_ADMIN "root" /* the user that `shardctl init` creates */
/* Begins a node's common name. A user's name has no spaces, so that never selects a user. */
#define ISSUER_NODE_PREFIX "node "

struct issuer {
    struct bytes certificate;
    struct bytes key;
};

struct issuer_subject {
    const char *user; /* NULL for a node */
    const char *host; /* at which it accepts connections; NULL for a mere client */
    struct bytes public_key;
    uint64_t ttl_ms;
};

void issuer_create_key(struct buf *out);
/* ERR_INVALID: `key` is not a private key. */
int issuer_public_key(struct bytes key, struct buf *out) MUST_USE;
/* A CA that is valid for 30 years. */
void issuer_create_ca(uint64_t now_ms, struct buf *certificate, struct buf *key);
/* The certificate is valid from an hour before `now_ms`, for clocks that lag. ERR_INVALID: the public
 * key is unreadable, or the user's name is longer than X.509's 64 characters. */
int issuer_sign(const struct issuer *issuer, const struct issuer_subject *subject, uint64_t now_ms,
                struct buf *out) MUST_USE;

/* Writes a file that only its owner can read, atomically and durably. */
int issuer_save(const char *dir, const char *name, struct bytes pem) MUST_USE;

#endif
