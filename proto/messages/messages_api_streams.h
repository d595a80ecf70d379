/* Codecs for the streams and SnapshotRead of proto/shardkv_api.proto. Decoded bytes are
 * views into the input, and decoders return ERR_PROTOCOL for a bad encoding. Encoders append, so a
 * response is built from its elements and then its remaining fields. */
#ifndef PROTO_MESSAGES_API_STREAMS_H
#define PROTO_MESSAGES_API_STREAMS_H

#include "base/bytes.h"
#include "base/error.h"

struct msg_api_scan {
    struct bytes prefix, start, end, tag, cursor;
    uint64_t limit;
    bool keys_only, reverse, consistent;
};
int msg_api_scan_decode(struct bytes input, struct msg_api_scan *out) MUST_USE;

struct msg_api_watch {
    struct bytes key, prefix, tag, resume_token;
};
int msg_api_watch_decode(struct bytes input, struct msg_api_watch *out) MUST_USE;

struct msg_api_delete_range {
    struct bytes prefix, start, end;
    bool all;
    bool skip_count;
};
int msg_api_delete_range_decode(struct bytes input, struct msg_api_delete_range *out) MUST_USE;

/* Calls `take` for each key, and returns its first error. */
int msg_api_snapshot_decode(struct bytes input, int (*take)(void *context, struct bytes key),
                            void *context) MUST_USE;

struct msg_api_entry {
    struct bytes key, value;
    uint64_t version, ttl_ms;
};
/* For a ScanResponse, a SnapshotReadResponse or an InteractResponse. */
void msg_api_add_entry(const struct msg_api_entry *entry, struct buf *out);
void msg_api_scan_finish(struct bytes cursor, bool unchanged, struct buf *out);

enum msg_api_tx_state {
    MSG_API_TX_ACTIVE = 1,
    MSG_API_TX_CONFLICT = 2,
    MSG_API_TX_PREPARED = 3,
    MSG_API_TX_RETRY = 4,
    MSG_API_TX_COMMITTED = 5,
};
void msg_api_add_ticket(struct bytes ticket, struct buf *out);
void msg_api_interact_finish(enum msg_api_tx_state state, bool more, struct buf *out);

enum msg_api_watch_type {
    MSG_API_ESTABLISHED = 1,
    MSG_API_CHANGES = 2,
    MSG_API_LOST = 3,
    MSG_API_OUTAGE = 4,
    MSG_API_RECOVERED = 5,
};
struct msg_api_event {
    uint32_t type; /* Event.Type, which has the numbers of enum skv_change_kind */
    struct msg_api_entry entry;
    uint64_t time_ms;
};
void msg_api_add_event(const struct msg_api_event *event, struct buf *out);
void msg_api_watch_finish(enum msg_api_watch_type type, struct bytes resume_token,
                          const char *message, struct buf *out);

void msg_api_progress_encode(uint64_t deleted, bool done, struct buf *out);

#endif
