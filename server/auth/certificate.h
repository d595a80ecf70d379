/* The fields of an X.509 certificate that decide whether it is still valid. Thread-safe. */
#ifndef AUTH_CERTIFICATE_H
#define AUTH_CERTIFICATE_H

#include "cluster/policy/revocations.h"

struct certificate {
    struct certificate_id id;
    uint64_t expires_ms; /* Unix time */
    bool is_ca;
};

/* Reads the first certificate in `pem`. False: there is none. */
bool certificate_parse(struct bytes pem, struct certificate *out);
/* The same from a file. ERR_INVALID: it contains no certificate. */
int certificate_read(const char *path, struct certificate *out) MUST_USE;

/* The same, with one cache for the process, because parsing costs more than a call. */
bool certificate_cache_parse(const char *pem, struct certificate *out);

#endif
