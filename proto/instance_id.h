/* The instance ID that a request is addressed to.
 *
 * A cluster ID is a hash of the cluster's name, so two clusters with the same name share it. The
 * instance ID (`foundation` in configs) is random, and identifies one Raft group: a shard group or
 * the controllers. Field 50 of every request message is reserved for it, so it can be added to an
 * encoded request, and read from one, without knowing the request's type. Servers before version
 * 0.3 ignore the field.
 *
 * Thread: any; no state. */
#ifndef PROTO_INSTANCE_ID_H
#define PROTO_INSTANCE_ID_H

#include "base/bytes.h"

/* `recover` gives a group a new instance ID that keeps these bits. Clients and other groups may
 * still name any earlier ID, and the group must recognize it after any number of recoveries. */
#define INSTANCE_ID_LINEAGE_MASK UINT64_C(0xffffffff)

/* Appends the field to an encoded request. Does nothing for 0. */
void instance_id_append(struct buf *request, uint64_t instance_id);
/* 0: the request names no instance, or is malformed. */
uint64_t instance_id_of_request(struct bytes request);

#endif
