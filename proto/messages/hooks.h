/* What the annotations of the .proto files name: limits, conversions, checks and the codecs of
 * packed fields. Only the generated code includes this. */
#ifndef PROTO_MESSAGES_HOOKS_H
#define PROTO_MESSAGES_HOOKS_H

#include "proto/etcd/messages_access.h"
#include "proto/etcd/rows.h"
#include "proto/messages/messages.h"
#include "proto/redis/head_row.h"

/* @convert; the other directions are in base/error.h and proto/keys/gateway_keys.h. */
static inline uint32_t writer_to_wire(enum writer writer)
{
    return writer;
}

/* @check: each gets a message whose fields are valid one by one, and returns the decoder's result. */
int msg__check_key_change(const struct msg_key_change *change);
int msg__check_sample(struct msg_peer_move_response *response); /* drops an incomplete sample */
int msg__check_snapshot_response(const struct msg_snapshot_response *response);
int msg__check_watch_request(const struct msg_watch_keys_request *request);

/* @codec: a decoder gets at least one byte, and gives *out or leaves it NULL. */
void msg__config_encode(const void *config, struct buf *out);
int msg__config_decode(struct bytes input, const struct config **out);
void msg__config_free(const struct config *config);

void msg__map_encode(const void *map, struct buf *out);
int msg__map_decode(struct bytes input, const struct shard_map **out);
void msg__map_free(const struct shard_map *map);

void msg__ranges_encode(const void *ranges, struct buf *out);
int msg__ranges_decode(struct bytes input, struct range_info **out);
void msg__ranges_free(struct range_info *ranges);

#endif
