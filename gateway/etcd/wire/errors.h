/* The errors of the etcd API. Clients compare their codes and messages with etcd's. */
#ifndef GATEWAY_ETCD_WIRE_ERRORS_H
#define GATEWAY_ETCD_WIRE_ERRORS_H

#include "base/bytes.h"

enum etcd_error {
    ETCD_OK = 0,
    ETCD_EMPTY_KEY,
    ETCD_KEY_NOT_FOUND,
    ETCD_VALUE_PROVIDED,
    ETCD_LEASE_PROVIDED,
    ETCD_TOO_MANY_OPS,
    ETCD_DUPLICATE_KEY,
    ETCD_INVALID_SORT,
    ETCD_COMPACTED,
    ETCD_FUTURE_REVISION,
    ETCD_NO_SPACE,
    ETCD_LEASE_NOT_FOUND,
    ETCD_LEASE_EXISTS,
    ETCD_LEASE_TTL_TOO_LARGE,
    ETCD_REQUEST_TOO_LARGE,
    ETCD_REPLY_TOO_LARGE,
    ETCD_TOO_MANY_REQUESTS, /* a rate limit or overload */
    ETCD_NO_MEMORY,         /* the reply or the index does not fit into the gateway's budget */
    ETCD_PERMISSION_DENIED,
    ETCD_NO_KEYSPACE,
    ETCD_RESTORING,
    ETCD_IMPORTING,
    ETCD_CANNOT_CREATE,
    ETCD_NO_LEADER, /* the cluster did not answer, and nothing was written */
    ETCD_TIMEOUT,   /* the only error after which a write may have happened */
    ETCD_STOPPED,
    ETCD_CORRUPT,
};

struct etcd_status {
    int code; /* of gRPC */
    const char *message;
};
struct etcd_status etcd_status_of(enum etcd_error error);

#endif
