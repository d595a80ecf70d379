/* The tables that generate.py writes, and what the protobuf and JSON codecs share. */
#ifndef GATEWAY_ETCD_WIRE_SCHEMA_H
#define GATEWAY_ETCD_WIRE_SCHEMA_H

#include "gateway/etcd/wire/codec.h"

enum message_kind {
    MESSAGE_BOOL,
    MESSAGE_ENUM,
    MESSAGE_INT64,
    MESSAGE_UINT64,
    MESSAGE_BYTES, /* from here on, values have a length on the wire */
    MESSAGE_STRING,
    MESSAGE_MESSAGE,
};

enum message_label { MESSAGE_SINGLE, MESSAGE_REPEATED, MESSAGE_ONEOF };

struct message_field {
    const char *name, *camel_name;
    const struct message_type *type; /* of a submessage */
    const char *const *values;       /* of an enum: the names of 0, 1 and so on, then NULL */
    uint32_t number;
    uint16_t offset;
    uint16_t state_offset; /* of the array's count or the oneof's case */
    enum message_kind kind;
    enum message_label label;
};

struct message_type {
    const struct message_field *fields; /* by rising number */
    size_t field_count;
    size_t size;
};

#endif
