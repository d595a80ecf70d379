/* The elements of a value in an RDB file or a DUMP payload, independent of its encoding.
 *
 * A string, list, set, sorted set or hash consists of RDB_ITEMs; a string has exactly one.
 * A stream consists of its entries, one RDB_STREAM_INFO, and its groups. Each group is followed by its
 * consumers, and each consumer precedes its pending entries. */
#ifndef REDIS_RDB_ELEMENT_H
#define REDIS_RDB_ELEMENT_H

#include "gateway/redis/commands/streams/stream.h"

#define RDB_OMISSION_IDMP "the stream is copied without the message IDs of XADD IDMP"

enum rdb_element_kind {
    RDB_ITEM,
    RDB_STREAM_ENTRY,
    RDB_STREAM_INFO,
    RDB_STREAM_GROUP,
    RDB_STREAM_CONSUMER,
    RDB_STREAM_PENDING,
};

struct rdb_item {
    struct bytes name;    /* the string, list element, member or field */
    struct bytes value;   /* of a field */
    double score;         /* in a sorted set */
    int64_t expire_at_ms; /* of a field; 0: no TTL. It may have passed. */
};

struct rdb_stream_entry {
    struct stream_id id;
    const struct bytes *words; /* fields and values */
    size_t word_count;
};

struct rdb_stream_info {
    struct stream_id last_id;
    struct stream_id max_deleted_id;
    uint64_t added_count;
};

struct rdb_stream_group {
    struct bytes name;
    struct stream_id last_id;
    int64_t read_count; /* -1: unknown */
};

struct rdb_stream_consumer {
    struct bytes group;
    struct bytes name;
    int64_t seen_at_ms;
};

/* The stream may no longer contain the entry. */
struct rdb_stream_pending {
    struct bytes group;
    struct bytes consumer;
    struct stream_id id;
    int64_t delivered_at_ms;
    uint64_t delivery_count;
};

struct rdb_element {
    enum rdb_element_kind kind;
    union {
        struct rdb_item item;
        struct rdb_stream_entry entry;
        struct rdb_stream_info info;
        struct rdb_stream_group group;
        struct rdb_stream_consumer consumer;
        struct rdb_stream_pending pending;
    };
};

/* The element's views are valid only during the call. */
typedef void (*rdb_visit_fn)(void *context, const struct rdb_element *element);

#endif
