/* Writes RDB files and the bodies of payloads. Each function appends to `out`, which the caller may
 * drain between calls. A file consists of:
 *
 *   rdb_put_header
 *   rdb_put_aux and rdb_put_function, any number
 *   for each database, rdb_put_database, and rdb_put_object for each of its keys
 *   rdb_put_end */
#ifndef REDIS_RDB_WRITER_H
#define REDIS_RDB_WRITER_H

#include "gateway/redis/rdb/payload.h"

/* Redis and Valkey store the TTLs of hash fields differently, and refuse each other's format. */
enum rdb_dialect {
    RDB_PORTABLE, /* for Redis 7.0 or later and every Valkey; it omits those TTLs */
    RDB_REDIS_7_4,
    RDB_VALKEY_9,
};

void rdb_put_header(struct buf *out, enum rdb_dialect dialect);
void rdb_put_aux(struct buf *out, const char *name, const char *value);
void rdb_put_function(struct buf *out, struct bytes code); /* also for FUNCTION DUMP */
void rdb_put_database(struct buf *out, uint32_t db);
/* `checksum` is the rdb_checksum of all bytes that have been drained from `out`. */
void rdb_put_end(struct buf *out, uint64_t checksum);

/* A position in an object. Set the first two fields, and zero the others. It holds no pointers, so a copy
 * can repeat a part. */
struct rdb_cursor {
    enum rdb_dialect dialect;
    bool with_key; /* for a file: also write the key and its deadline */

    /* Set by the first part. */
    uint16_t version;    /* the oldest that can hold the value */
    bool has_field_ttls; /* even if the dialect omits them */
    /* Set by any part. A stream has a field or value of exactly 16,378 or 2,097,146 bytes. Valkey 9.1 reads
     * those only in RDB_VALKEY_9, and Redis 7 only in the other dialects. */
    bool is_unportable;

    /* Private. */
    uint8_t stage;
    uint8_t encoding;
    uint8_t node_entries;
    int64_t first_deadline_ms;
    uint64_t rank;
    uint64_t left_count;
    uint64_t group_rank;
    uint64_t consumer_rank;
};

/* Writes the next part of an existing object, and returns true after the last one. It may abort, so the
 * caller must be able to free `out` then.
 *
 * A transaction keeps every page that it loads. To bound the memory, continue in another transaction
 * that sees the same value and the same tx_now_ms. */
bool rdb_put_object(struct buf *out, struct tx *tx, struct object *object,
                    struct rdb_cursor *cursor);

#endif
