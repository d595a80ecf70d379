/* The list of revoked certificates. It is part of the access rules (cluster/policy/roles.h). Pure. */
#ifndef POLICY_REVOCATIONS_H
#define POLICY_REVOCATIONS_H

#include "base/codec.h"
#include "base/error.h"

enum {
    CERTIFICATE_SERIAL_DIGITS_MAX = 64,
    CERTIFICATE_KEY_HASH_BYTES = 32,
    REVOCATIONS_MAX = 16384,
};

/* With a key, it matches every certificate for that key, because a renewal changes the serial. */
struct certificate_id {
    char serial[CERTIFICATE_SERIAL_DIGITS_MAX + 1]; /* uppercase hexadecimal, no leading zeros */
    bool has_key; /* false: every certificate with this serial number */
    uint8_t key_hash[CERTIFICATE_KEY_HASH_BYTES];
};

/* Accepts hexadecimal digits with optional colons and an optional "0x" or "serial=" prefix. */
bool certificate_id_of_serial(const char *text, struct certificate_id *out);
bool certificate_id_matches(const struct certificate_id *pattern, const struct certificate_id *id);
/* sized serial, sized key hash (may be empty) */
void certificate_id_encode(const struct certificate_id *id, struct buf *out);
bool certificate_id_decode(struct reader *reader, struct certificate_id *out);

struct revocations {
    uint32_t count;
    struct certificate_id *items; /* sorted: serial numbers first, then keys */
};

void revocations_deinit(struct revocations *list);
bool revocations_contain(const struct revocations *list, const struct certificate_id *id);
/* Adding a certificate twice is harmless. ERR_TABLE_FULL. */
int revocations_add(struct revocations *list, const struct certificate_id *id) MUST_USE;
/* Removes every entry that `id` matches or that matches `id`. False: there was none. */
bool revocations_remove(struct revocations *list, const struct certificate_id *id);
/* varint count x certificate ID */
void revocations_encode(const struct revocations *list, struct buf *out);
/* `out` starts empty, and must be deinitialized even after a failure. */
bool revocations_decode(struct reader *reader, struct revocations *out);

#endif
