/* Reads the fields of a protobuf message, for the etcd gateway's codec. Pure. */
#ifndef PROTO_ETCD_PROTOBUF_ITEM_H
#define PROTO_ETCD_PROTOBUF_ITEM_H

#include "base/bytes.h"

enum { PROTOBUF_VARINT = 0, PROTOBUF_STRING = 2 }; /* wire types */

/* One occurrence of a field. */
struct protobuf_item {
    uint32_t field_number;
    unsigned wire_type;
    uint64_t number;
    struct bytes bytes;
};

/* These advance `rest`. False: it is malformed. */
bool protobuf_read_item(struct bytes *rest, struct protobuf_item *item);
bool protobuf_read_varint(struct bytes *rest, uint64_t *number);

#endif
