/* Messages that start with "etcdserver" are part of the API, so they must not change. */
#include "gateway/etcd/wire/errors.h"

#include "base/rpc/service.h"

enum { STATUS_DATA_LOSS = 15 }; /* the servers never return it */

static struct etcd_status status(int code, const char *message)
{
    return (struct etcd_status){code, message};
}

struct etcd_status etcd_status_of(enum etcd_error error)
{
    switch (error) {
    case ETCD_OK:
        break;
    case ETCD_EMPTY_KEY:
        return status(RPC_STATUS_INVALID_ARGUMENT, "etcdserver: key is not provided");
    case ETCD_KEY_NOT_FOUND:
        return status(RPC_STATUS_INVALID_ARGUMENT, "etcdserver: key not found");
    case ETCD_VALUE_PROVIDED:
        return status(RPC_STATUS_INVALID_ARGUMENT, "etcdserver: value is provided");
    case ETCD_LEASE_PROVIDED:
        return status(RPC_STATUS_INVALID_ARGUMENT, "etcdserver: lease is provided");
    case ETCD_TOO_MANY_OPS:
        return status(RPC_STATUS_INVALID_ARGUMENT,
                      "etcdserver: too many operations in txn request");
    case ETCD_DUPLICATE_KEY:
        return status(RPC_STATUS_INVALID_ARGUMENT,
                      "etcdserver: duplicate key given in txn request");
    case ETCD_INVALID_SORT:
        return status(RPC_STATUS_INVALID_ARGUMENT, "etcdserver: invalid sort option");
    case ETCD_COMPACTED:
        return status(RPC_STATUS_OUT_OF_RANGE,
                      "etcdserver: mvcc: required revision has been compacted");
    case ETCD_FUTURE_REVISION:
        return status(RPC_STATUS_OUT_OF_RANGE,
                      "etcdserver: mvcc: required revision is a future revision");
    case ETCD_NO_SPACE:
        return status(RPC_STATUS_RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded");
    case ETCD_LEASE_NOT_FOUND:
        return status(RPC_STATUS_NOT_FOUND, "etcdserver: requested lease not found");
    case ETCD_LEASE_EXISTS:
        return status(RPC_STATUS_FAILED_PRECONDITION, "etcdserver: lease already exists");
    case ETCD_LEASE_TTL_TOO_LARGE:
        return status(RPC_STATUS_OUT_OF_RANGE, "etcdserver: too large lease TTL");
    case ETCD_REQUEST_TOO_LARGE:
        return status(RPC_STATUS_INVALID_ARGUMENT, "etcdserver: request is too large");
    case ETCD_REPLY_TOO_LARGE:
        return status(RPC_STATUS_RESOURCE_EXHAUSTED,
                      "shardkv: the reply exceeds gRPC's limit of 2 GiB; set a limit on its keys");
    case ETCD_TOO_MANY_REQUESTS:
        return status(RPC_STATUS_RESOURCE_EXHAUSTED, "etcdserver: too many requests");
    case ETCD_NO_MEMORY:
        return status(RPC_STATUS_RESOURCE_EXHAUSTED,
                      "shardkv: the gateway has too little memory for this request");
    case ETCD_PERMISSION_DENIED:
        return status(RPC_STATUS_PERMISSION_DENIED, "etcdserver: permission denied");
    case ETCD_NO_KEYSPACE:
        return status(RPC_STATUS_FAILED_PRECONDITION,
                      "shardkv: no such keyspace; see 'shardctl etcd create'");
    case ETCD_RESTORING:
        return status(RPC_STATUS_UNAVAILABLE, "shardkv: the keyspace is being restored");
    case ETCD_CANNOT_CREATE:
        return status(RPC_STATUS_FAILED_PRECONDITION,
                      "shardkv: a keyspace needs cluster version 0.4, and must not overlap an "
                      "ordered prefix; run 'shardctl etcd create' for details");
    case ETCD_IMPORTING:
        return status(RPC_STATUS_UNAVAILABLE,
                      "shardkv: an import into the keyspace has not finished");
    case ETCD_NO_LEADER:
        return status(RPC_STATUS_UNAVAILABLE, "etcdserver: no leader");
    case ETCD_TIMEOUT:
        return status(RPC_STATUS_UNAVAILABLE, "etcdserver: request timed out");
    case ETCD_STOPPED:
        return status(RPC_STATUS_UNAVAILABLE, "etcdserver: server stopped");
    case ETCD_CORRUPT:
        return status(STATUS_DATA_LOSS, "etcdserver: corrupt cluster");
    }
    return status(RPC_STATUS_OK, "");
}
