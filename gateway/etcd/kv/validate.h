/* The checks of a request that need no data, in etcd's order. Any thread. */
#ifndef GATEWAY_ETCD_KV_VALIDATE_H
#define GATEWAY_ETCD_KV_VALIDATE_H

#include "gateway/etcd/wire/errors.h"
#include "gateway/etcd/wire/messages.h"

/* It covers all branches of a transaction. */
struct request_shape {
    size_t item_count; /* operations and comparisons */
    size_t write_count;
    bool has_key_range;
    bool has_serializable_read, has_linearizable_read;
};

/* Adds to `shape`. */
enum etcd_error etcd_validate_op(const struct etcd_request_op *op, size_t ops_max,
                                 struct request_shape *shape);
/* Whether a valid transaction may put a key twice, or put and delete it. */
bool etcd_txn_has_duplicate(const struct etcd_txn_request *txn);

#endif
