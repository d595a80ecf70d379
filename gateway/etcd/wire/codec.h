/* Converts messages from and to protobuf and JSON. Any thread.
 *
 * "gateway/etcd/wire/messages.h" is generated from etcd.proto. A message RangeRequest becomes
 * `struct etcd_range_request` and its description `etcd_range_request_type`. Fields have their names in
 * snake case. Strings are `struct bytes`, submessages are pointers, and a repeated field is an array `NAME`
 * with `NAME_count`. A oneof adds `NAME_case`, the number of the field that is set. */
#ifndef GATEWAY_ETCD_WIRE_CODEC_H
#define GATEWAY_ETCD_WIRE_CODEC_H

#include "base/bytes.h"

struct message_type;

enum { MESSAGE_DEPTH_MAX = 64 }; /* levels of submessages; a nested transaction takes two */

/* Memory that is freed together. A zeroed arena is empty. */
struct message_arena {
    struct message_chunk *chunks;
    size_t bytes;
};
void *message_arena_alloc(struct message_arena *arena, size_t size); /* zeroed */
struct bytes message_arena_copy(struct message_arena *arena, struct bytes bytes);
void message_arena_deinit(struct message_arena *arena);

/* The result borrows from `bytes` and `arena`. NULL: it is malformed or exceeds a limit, and
 * *why says so until the thread decodes again. The result takes at most 12 times the input, plus 256 KiB. */
void *message_decode(const struct message_type *type, struct bytes bytes,
                     struct message_arena *arena, const char **why);
void *message_decode_json(const struct message_type *type, struct bytes bytes,
                          struct message_arena *arena, const char **why);
/* The most memory that message_decode_json needs while it runs. */
size_t message_json_cost(struct bytes text);
/* These append. */
void message_encode(const struct message_type *type, const void *message, struct buf *out);
void message_encode_json(const struct message_type *type, const void *message, struct buf *out);

#endif
