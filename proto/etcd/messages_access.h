/* The messages of Kv.CheckEtcdAccess; proto/shardkv.proto describes the fields. The conventions are
 * those of messages.h. Any thread; no state. */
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

struct msg_etcd_access_request {
    struct msg_request_header header;
    struct bytes default_keyspace;
    struct bytes clients;
};
void msg_etcd_access_request_encode(const struct msg_etcd_access_request *message, struct buf *out);
int msg_etcd_access_request_decode(struct bytes bytes,
                                   struct msg_etcd_access_request *out) MUST_USE;

struct msg_etcd_access_response {
    struct msg_response_header header;
    struct bytes verdicts;
};
void msg_etcd_access_response_encode(const struct msg_etcd_access_response *message,
                                     struct buf *out);
int msg_etcd_access_response_decode(struct bytes bytes,
                                    struct msg_etcd_access_response *out) MUST_USE;

#endif
