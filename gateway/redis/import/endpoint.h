/* The address and credentials of one side of an import. */
#ifndef REDIS_IMPORT_ENDPOINT_H
#define REDIS_IMPORT_ENDPOINT_H

#include "base/bytes.h"

enum { ENDPOINT_ADDRESS_BYTES_MAX = 272 };

struct endpoint {
    /* From the command line and the environment. Only `url` is required. */
    const char *url;
    const char *user_option;
    const char *password_option;
    const char *password_file;
    const char *tls_ca;
    const char *tls_certificate;
    const char *tls_key;
    bool insecure;

    /* Set by endpoint_parse. */
    bool uses_tls;
    char address[ENDPOINT_ADDRESS_BYTES_MAX]; /* HOST:PORT, safe to print */
    char host[ENDPOINT_ADDRESS_BYTES_MAX];    /* without brackets */
    struct buf user;
    struct buf password;
};

/* Accepts [redis[s]://][[USER]:PASSWORD@]HOST[:PORT]. Returns NULL, or a static message that
 * contains no part of the input. */
const char *endpoint_parse(struct endpoint *endpoint);
/* Whether logging in at its address would break the rule of base/exposure.h. */
bool endpoint_exposes_password(const struct endpoint *endpoint);
void endpoint_deinit(struct endpoint *endpoint);

#endif
