/* The limits and types that the generated structs are made of. Include messages.h instead. */
#ifndef PROTO_MESSAGES_TYPES_H
#define PROTO_MESSAGES_TYPES_H

#include "base/bytes.h"
#include "base/error.h"
#include "proto/access.h"
#include "proto/keys/gateway_keys.h"
#include "proto/keys/key_counts.h"
#include "proto/keys/key_sample.h"
#include "proto/limits.h"
#include "proto/ranges/shard_map.h"
#include "proto/shard_state.h"

struct config;
struct range_info;

enum {
    GRANT_NAMES_MAX = 16,
    GRANT_NOTE_BYTES_MAX = 16 * 1024,
    HOT_KEYS_MAX = 8,
    HOT_KEY_BYTES_MAX = 128,
    JSON_MAC_BYTES_MAX = 64,
    MSG_MOVED_MAX = 1000,
    RANGE_STEPS_MAX = 64,
    REFLECTION_SERVICES_MAX = 16,
    SLOW_CALLS_MAX = 8,
    SLOW_OPERATION_BYTES_MAX = 32,
    SYMBOL_BYTES_MAX = 1024, /* of a service, file or symbol that a client asks for */
    WATCH_PROGRESS_BYTES_MAX = SHARD_COUNT_MAX * (3 + 10), /* two varints for each shard */

    SNAPSHOT_REQUEST_KEYS_MAX = 1024,
    SNAPSHOT_TXNS_MAX = 65536,   /* prepared, and as many decided, in one response */
    SNAPSHOT_PREPARED_WIDTH = 3, /* numbers for each transaction */
    SNAPSHOT_DECIDED_WIDTH = 2,
    SNAPSHOT_PREPARED_MAX = SNAPSHOT_TXNS_MAX * SNAPSHOT_PREPARED_WIDTH,
    SNAPSHOT_DECIDED_MAX = SNAPSHOT_TXNS_MAX * SNAPSHOT_DECIDED_WIDTH,
};

/* When a leader proposed a log entry, by its own log time. Kv.Clock relates that to another clock. */
struct entry_stamp {
    uint64_t term; /* 0: unknown */
    uint64_t time_us;
};

/* The config that a client has. */
struct msg_known_config {
    uint64_t number;      /* 0: none */
    uint64_t instance_id; /* of its controllers */
};

/* Growable lists; {} is empty. The owner may lower `count`, and frees `items`. */
struct msg_numbers {
    uint64_t *items;
    uint32_t count;
};
struct msg_views { /* the bytes are borrowed */
    struct bytes *items;
    uint32_t count;
};

#endif
