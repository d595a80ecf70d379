/* What the packed fields of Kv.CheckEtcdAccess hold; proto/shardkv.proto describes their layout. */
#ifndef PROTO_ETCD_MESSAGES_ACCESS_H
#define PROTO_ETCD_MESSAGES_ACCESS_H

#include "proto/messages/messages.h"

enum { ETCD_ACCESS_CLIENTS_MAX = 64, ETCD_ACCESS_BYTES_MAX = 32 * 1024 };

enum etcd_verdict {
    ETCD_VERDICT_DENIED = 0,
    ETCD_VERDICT_READ = 1,
    ETCD_VERDICT_READ_WRITE = 2,
    ETCD_VERDICT_AMBIGUOUS = 3,
    ETCD_VERDICT_INVALID_CERTIFICATE = 4, /* 0.4.0 also answers this for any token */
    ETCD_VERDICT_INVALID_TOKEN = 5,
};

/* The first byte of a client that presents a token. The token and a NUL follow. */
enum { ETCD_CLIENT_HAS_TOKEN = 2 };

#endif
