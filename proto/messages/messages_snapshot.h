/* The messages of Kv.Snapshot; proto/shardkv.proto describes the fields. The conventions are those
 * of messages.h: decoded bytes are views into the input, and a failed decode leaves nothing to
 * free. Any thread; no state. */
#ifndef PROTO_MESSAGES_SNAPSHOT_H
#define PROTO_MESSAGES_SNAPSHOT_H

#include "proto/messages/messages.h"

enum {
    SNAPSHOT_KEYS_MAX = 4 * 1024 * 1024,
    SNAPSHOT_REQUEST_KEYS_MAX = 1024,
    SNAPSHOT_TXNS_MAX = 65536, /* prepared, and as many decided, in one response */
    SNAPSHOT_PAUSE_MS_MAX = 500,
    SNAPSHOT_PREPARED_WIDTH = 3, /* numbers for each transaction */
    SNAPSHOT_DECIDED_WIDTH = 2,
};

enum snapshot_step {
    SNAPSHOT_OBSERVE = 1,
    SNAPSHOT_VALIDATE = 2,
    SNAPSHOT_CANCEL = 3,
    SNAPSHOT_RENEW = 4,
    SNAPSHOT_UNPIN = 5,
    SNAPSHOT_ADD_KEYS = 6,
    SNAPSHOT_READ = 7,
};

struct msg_numbers { /* {0}: empty */
    uint64_t *items;
    uint32_t count;
    uint32_t capacity;
};
void msg_numbers_add(struct msg_numbers *list, uint64_t number);

struct msg_views { /* {0}: empty. The list owns `items`, but not the bytes. */
    struct bytes *items;
    uint32_t count;
    uint32_t capacity;
};
void msg_views_add(struct msg_views *list, struct bytes view);
/* For views that have only a size so far: points them at consecutive parts of `bytes`. */
void msg_views_place(struct msg_views *list, const struct buf *bytes);

struct msg_snapshot_request {
    struct msg_request_header header;
    enum snapshot_step step;
    uint64_t id;
    struct msg_numbers shards;
    struct msg_numbers coordinators;
    struct msg_views keys;
    struct msg_numbers known_versions;
    uint32_t pause_ms;
    uint64_t observation;
    bool pin;
    struct bytes prefix;
    struct bytes after_key;
    struct bytes before_key;
    bool linearizable;
    uint32_t defer_ms;
    uint32_t key_count;
    uint32_t key_offset;
    bool keep;
    uint64_t moment;
    uint64_t ranges_checksum;
};
void msg_snapshot_request_encode(const struct msg_snapshot_request *message, struct buf *out);
/* ERR_INVALID: an unknown step, or an empty key. ERR_TOO_LARGE, ERR_PROTOCOL. */
int msg_snapshot_request_decode(struct bytes bytes, struct msg_snapshot_request *out) MUST_USE;
void msg_snapshot_request_deinit(struct msg_snapshot_request *message);

struct msg_snapshot_response {
    struct msg_response_header header;
    uint64_t observation;
    struct msg_numbers prepared;
    struct msg_numbers decided;
    bool conflict;
    uint64_t moment;
    struct msg_numbers versions;
    struct msg_views values;
    bool linearizable;
    uint64_t map_version;
    uint64_t prefix_version;
};
void msg_snapshot_response_encode(const struct msg_snapshot_response *message, struct buf *out);
int msg_snapshot_response_decode(struct bytes bytes, struct msg_snapshot_response *out) MUST_USE;
void msg_snapshot_response_deinit(struct msg_snapshot_response *message);

#endif
