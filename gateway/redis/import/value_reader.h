/* Reads the value of one key in chunks, and computes a digest that does not depend on how the
 * server encodes it. Each step has a `request` and a `receive`, so that the caller can pipeline the
 * steps of many keys. It sends only read-only commands. */
#ifndef REDIS_IMPORT_VALUE_READER_H
#define REDIS_IMPORT_VALUE_READER_H

#include "gateway/redis/import/remote.h"

enum value_kind {
    VALUE_ABSENT,
    VALUE_STRING,
    VALUE_LIST,
    VALUE_SET,
    VALUE_ZSET,
    VALUE_HASH,
    VALUE_STREAM,
    VALUE_MODULE,
};

struct entry_id {
    unsigned long long ms; /* the type that hiredis formats with %llu */
    unsigned long long sequence;
};

struct value_reader {
    /* Set by the caller, with all other fields zero. */
    struct remote *remote;
    struct bytes key;
    bool uses_pttl; /* the server predates PEXPIRETIME */

    /* From the header. */
    enum value_kind kind;
    int64_t expire_at_ms; /* 0: no TTL */

    /* From the first chunk. */
    uint64_t length; /* in elements, or in bytes for a string */
    struct {
        struct entry_id last_id;
        struct entry_id max_deleted_id;
        long long entries_added; /* 0 before Redis 7 */
        bool has_groups;
        bool has_producers; /* of XADD IDMP */
    } stream;

    bool is_done;
    bool is_partial;  /* set by a caller that leaves the rest unread, and ignores the digest */
    bool has_changed; /* the key was deleted or replaced during the read */
    uint64_t digest;

    uint64_t chunk_length; /* for the next request; 0 before the first chunk */
    uint64_t position;     /* an index, or a SCAN cursor */
    struct entry_id next_id;
};

struct value_chunk { /* valid until the next read from the connection */
    /* A string, or an array of elements, of field-value or member-score pairs, or of entries. */
    const redisReply *data;
    size_t count; /* how many bytes or array elements of `data` belong to the value */
    size_t size;  /* in bytes */
};

void value_request_header(const struct value_reader *reader);
void value_receive_header(struct value_reader *reader);
/* After the headers: marks each collection without elements as absent, if `is_done` is set. */
void value_drop_empty(struct value_reader *readers, size_t count);
/* Only while `is_done` is false. */
void value_request_chunk(const struct value_reader *reader);
struct value_chunk value_receive_chunk(struct value_reader *reader);

#endif
