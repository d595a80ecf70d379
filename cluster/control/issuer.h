/* The built-in certificate authority: P-256 keys and X.509 certificates, all as PEM. Functions append
 * to `out`. Thread-safe. */
#ifndef CONTROL_ISSUER_H
#define CONTROL_ISSUER_H

#include "base/bytes.h"
#include "base/error.h"
#include "base/node/link.h"
#include "proto/limits.h"

#define ISSUER_DAY_MS     (UINT64_C(24) * 3600 * 1000)
#define ISSUER_TTL_MS_MAX (3650 * ISSUER_DAY_MS)

#define ISSUER_ADMIN       "root" /* the user that `shardctl init` creates */
#define ISSUER_NODE_PREFIX NODE_LINK_NAME_PREFIX
/* 2025-01-01. A clock that shows an earlier date has not been set. */
#define ISSUER_CLOCK_SET_MS UINT64_C(1735689600000)
#define ISSUER_EPOCH_MAX    ((UINT64_C(1) << 52) - 1)

enum { ISSUER_NAME_BYTES_MAX = 64 + 1 };

struct issuer {
    struct bytes certificate;
    struct bytes key;
};

struct issuer_subject {
    const char *user; /* NULL for a node */
    const char *host; /* at which it accepts connections; NULL for a mere client */
    struct bytes public_key;
    uint64_t ttl_ms;
    const char *former_host; /* a second one, for a node whose address changes; or NULL */
    /* Of a node (server/auth/node_keys.h); 0: none. In hexadecimal, the serial number is then a 1,
     * 13 digits of the epoch, the last 8 of the cluster UID and 16 random digits. Any other serial
     * number has 32 random digits. */
    uint64_t epoch;
    uint64_t cluster_uid;
};

struct issuer_summary {
    uint64_t starts_ms; /* Unix time */
    uint64_t expires_ms;
    char host[ADDRESS_BYTES_MAX]; /* "": none */
    char former_host[ADDRESS_BYTES_MAX];
};

/* The common name in the certificate of a node. */
void issuer_node_name(const char *host, char out[ISSUER_NAME_BYTES_MAX]);
void issuer_create_key(struct buf *out);
/* ERR_INVALID: `key` is not a private key. */
int issuer_public_key(struct bytes key, struct buf *out) MUST_USE;
/* A CA that is valid from 1970 until a century after `now_ms` or 2025, whichever is later. */
void issuer_create_ca(uint64_t now_ms, struct buf *certificate, struct buf *key);
/* The same CA with the dates of a new one. Either copy verifies its certificates. ERR_INVALID. */
int issuer_redate_ca(const struct issuer *issuer, uint64_t now_ms, struct buf *out) MUST_USE;
/* The certificate is valid from 1970, so that no clock finds it premature. If the clock has not been
 * set, a node's certificate and one with the longest TTL last until 2054. ERR_INVALID: the public key
 * is unreadable, or the user's name is longer than X.509's 64 characters. */
int issuer_sign(const struct issuer *issuer, const struct issuer_subject *subject, uint64_t now_ms,
                struct buf *out) MUST_USE;
/* Of the first certificate in `pem`. All zero if there is none. */
struct issuer_summary issuer_summarize(struct bytes pem);

/* Writes a file that only its owner can read, atomically and durably. */
int issuer_save(const char *dir, const char *name, struct bytes pem) MUST_USE;

#endif
