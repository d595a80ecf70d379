/* Converts the record of a put to the API's message, which borrows the key and the value. */
#ifndef GATEWAY_ETCD_WIRE_KEY_VALUE_H
#define GATEWAY_ETCD_WIRE_KEY_VALUE_H

#include "gateway/etcd/wire/messages.h"
#include "proto/etcd/rows.h"

static inline struct etcd_key_value etcd_key_value_of(const struct etcd_record *put,
                                                      struct bytes value)
{
    return (struct etcd_key_value){.key = put->key,
                                   .create_revision = put->create_revision,
                                   .mod_revision = put->revision,
                                   .version = put->version,
                                   .value = value,
                                   .lease = put->lease};
}

#endif
