/* The payloads of DUMP and FUNCTION DUMP: a body, the u16 RDB version, and the u64 checksum of both.
 * The body is a type byte and a value, or a series of function libraries.
 *
 * A `tx` provides the memory, as scratch, and lets the function yield. Without one, any thread may call. */
#ifndef REDIS_RDB_PAYLOAD_H
#define REDIS_RDB_PAYLOAD_H

#include "gateway/redis/rdb/element.h"

#define ERROR_PAYLOAD_FOOTER "ERR DUMP payload version or checksum are wrong"

enum rdb_version {
    RDB_VERSION_REDIS_5 = 9,
    RDB_VERSION_REDIS_7_0 = 10, /* the first with functions */
    RDB_VERSION_REDIS_7_4 = 12,
    RDB_VERSION_REDIS_8_6 = 13,
    RDB_VERSION_REDIS_8_8 = 14,
    RDB_VERSION_VALKEY_9 = 80,
};

enum { RDB_FOOTER_BYTES = 10 };

struct rdb_payload {
    struct bytes body;
    uint16_t version;
    bool skips_duplicate_check; /* set it if the caller finds duplicate members itself */
};

/* The CRC-64 of files and payloads. `checksum` is that of the preceding bytes, or 0. Any thread. */
uint64_t rdb_checksum(uint64_t checksum, struct bytes bytes);

/* Appends the footer to a body. */
void rdb_payload_seal(struct buf *body, uint16_t version);
/* False: the version is unknown, or the checksum is wrong. `tx` may be NULL. */
bool rdb_payload_open(struct tx *tx, struct bytes bytes, struct rdb_payload *out);

/* OBJECT_NONE: a module's type, or an unknown one. */
enum object_type rdb_payload_type(struct rdb_payload payload);
/* False: the value is invalid; some elements may have been visited. `tx` and `visit` may be NULL. With a
 * `tx`, a string's item remains valid as long as the payload and the scratch memory. */
bool rdb_payload_elements(struct tx *tx, struct rdb_payload payload, rdb_visit_fn visit,
                          void *context);
/* Removes the first library from a non-empty body. `code` is in the payload or in scratch memory.
 * Returns NULL, or a Redis error. */
const char *rdb_payload_next_function(struct tx *tx, struct rdb_payload *payload,
                                      struct bytes *code);

#endif
