/* The messages of shardkv.proto and peer.proto, and helpers for filling them. The .proto files
 * describe the fields, and docs/development/messages.md the generator. For a message FooBar it writes:
 *
 *   struct msg_foo_bar
 *   void msg_foo_bar_encode(const struct msg_foo_bar *, struct buf *out)
 *   int msg_foo_bar_decode(struct bytes input, struct msg_foo_bar *)
 *   void msg_foo_bar_deinit(struct msg_foo_bar *)       if the decoder allocates
 *
 * An encoder borrows everything, appends to `out` and cannot fail. It asserts that counts are within
 * their limits and that texts end. Several encodings in one buffer form one merged message.
 *
 * A decoder skips unknown fields, and leaves absent ones zero. Every `struct bytes` is a view into
 * the input. It returns
 *   ERR_PROTOCOL    the bytes are not this message, or a field has an impossible value
 *   ERR_TOO_LARGE   a field, or the number of its elements, is over its limit
 *   ERR_INVALID     an empty key, or another violation of a field that is marked @invalid
 * and then there is nothing to free. deinit is safe on a zeroed struct, and twice.
 *
 * Any thread; no state. */
#ifndef PROTO_MESSAGES_H
#define PROTO_MESSAGES_H

#include "proto/config.h"
#include "proto/generated/peer.h"
#include "proto/generated/shardkv.h"

/* ---- values of fields ---- */

enum {
    /* From this size on, the transfer time of a batch or of its answer counts toward timeouts. */
    BATCH_LARGE_BYTES = 512 * 1024,
    GRANT_LEASE_MS = 1200,
    JSON_REQUEST_BYTES_MAX = 64 * 1024,
    PEER_VERSION = 1,    /* of Frame; a receiver refuses another */
    RANGE_NEW_SHARD = 0, /* as RangeStep.to */
    SNAPSHOT_KEYS_MAX = 4 * 1024 * 1024,
    SNAPSHOT_PAUSE_MS_MAX = 500,
};

/* KeyChange.txn: any other value, up to CHANGE_TXN_MAX, identifies a transaction. */
enum { CHANGE_TXN_UNKNOWN = 0, CHANGE_TXN_NONE = 1 };
#define CHANGE_TXN_MAX ((1ull << 61) - 1)
/* The highest set bit of a cross-shard transaction's number shows whether the number depends on a user. */
#define CHANGE_TXN_WITH_USER    (1ull << 59)
#define CHANGE_TXN_WITHOUT_USER (1ull << 60)
/* KeyChange.locked_ms: the transaction was prepared before a restart or migration, and the duration is unknown. */
#define CHANGE_LOCKED_UNKNOWN UINT32_MAX

/* The bits of ShardStatus.delays. */
enum msg_delay {
    MSG_DELAY_FULL = 1,
    MSG_DELAY_CHANGES = 2,
    MSG_DELAY_OUTRUN = 4,
    MSG_DELAY_UPGRADE = 8,
    MSG_DELAY_UNCONFIRMED = 16,
    MSG_DELAY_SUSPECT = 32,
};
/* ShardStatus.fence */
enum msg_fence { MSG_FENCE_UNKNOWN, MSG_FENCE_CLEAR, MSG_FENCE_HAS_KEYS, MSG_FENCE_CLEAR_WATCHED };

/* For a bitmap of shards, as in ScanRequest. */
static inline bool msg_scan_has_shard(struct bytes shards, uint32_t shard)
{
    return shard / 8 < shards.size && (shards.data[shard / 8] >> shard % 8 & 1) != 0;
}

/* ---- filling messages ---- */

/* Sets header->error and copies err_text or, when not NULL, `message` (cut to fit) for people;
 * has_route stays. */
void msg_response_header_set(struct msg_response_header *header, int error, const char *message);
/* Fills the route's group and addresses from the config; leader_address stays as it is. */
void msg_route_from_config(struct msg_route *route, const struct config *config, uint32_t shard);
void msg_route_to_group(struct msg_route *route, const struct config *config, uint64_t group_id);

/* Makes a text valid for a `string` field: unless it is UTF-8, replaces non-ASCII bytes with '?'. */
void msg_clean_text(char *text);

void msg_numbers_add(struct msg_numbers *list, uint64_t number);
void msg_views_add(struct msg_views *list, struct bytes view);
/* For views that have only a size so far: points them at consecutive parts of `bytes`. */
void msg_views_place(struct msg_views *list, const struct buf *bytes);

/* The limit of `json` depends on the method. */
int msg_json_request_decode_up_to(struct bytes input, size_t json_bytes_max,
                                  struct msg_json_request *out) MUST_USE;

/* ---- large fields, which are written in the buffer that is sent ---- */

/* A BatchResponse with only results: `begin`, one byte of no meaning, the results, and `end` with
 * the size that `begin` left. */
void msg_batch_response_begin(uint64_t batch_id, struct buf *out);
void msg_batch_response_end(struct buf *out, size_t begun_size);
/* Appends these fields to an encoded response. */
void msg_batch_response_add_ages(struct buf *out, uint64_t applied_index, struct bytes change_ages);

/* For each Raft message of a Frame: begin, append at most `size_max` bytes to `out`, and end. Encode
 * the other fields before or after them, with message_count 0. */
struct msg_frame_place {
    size_t at;
    size_t head_size;
};
struct msg_frame_place msg_frame_begin_message(struct buf *out, size_t size_max);
void msg_frame_end_message(struct buf *out, struct msg_frame_place place);
/* Both add fields to an encoded frame. The first also sets uses_tickets. */
void msg_frame_append_echoes(struct buf *frame, uint64_t echo, uint64_t refused_echo);
void msg_frame_append_ticket(struct buf *frame, uint64_t ticket);

#endif
