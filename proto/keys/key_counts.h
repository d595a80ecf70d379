/* The query and the result of a count of a gateway's keys; proto/shardkv.proto describes the fields. */
#ifndef PROTO_KEYS_KEY_COUNTS_H
#define PROTO_KEYS_KEY_COUNTS_H

#include "proto/keys/key_conventions.h"

enum { KEY_COUNT_EXCLUDED_BYTES_MAX = 256 * 1024 };

struct key_count_query {
    struct bytes prefix;
    uint32_t databases;
    uint64_t unix_ms;
    struct bytes excluded;
    bool positions_only;
    bool is_background; /* not sent; the client paces a long build of the index */
};

struct key_count {
    uint64_t keys;
    uint64_t expiring;
    uint64_t overdue;
    double ttl_sum_ms;
    uint64_t position;
    bool is_approximate;
};

struct key_counts {
    uint32_t readable; /* these two are sets of databases */
    uint32_t known;
    struct key_count databases[KEY_DATABASES];
};

#endif
