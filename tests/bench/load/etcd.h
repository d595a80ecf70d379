/* The few messages of etcd's v3 API that the benchmark needs, written and read by hand: protobuf's
 * wire format, fields by the numbers of etcd's rpc.proto and kv.proto. Decoders check bounds and
 * skip fields they do not know. */
#ifndef TESTS_BENCH_ETCD_H
#define TESTS_BENCH_ETCD_H

#include "base/bytes.h"
#include "base/error.h"

#define ETCD_METHOD_RANGE  "/etcdserverpb.KV/Range"
#define ETCD_METHOD_PUT    "/etcdserverpb.KV/Put"
#define ETCD_METHOD_TXN    "/etcdserverpb.KV/Txn"
#define ETCD_METHOD_LEASE  "/etcdserverpb.Lease/LeaseGrant"
#define ETCD_METHOD_WATCH  "/etcdserverpb.Watch/Watch"
#define ETCD_METHOD_STATUS "/etcdserverpb.Maintenance/Status"

struct etcd_header {
    uint64_t member_id;
    uint64_t revision;
};
struct etcd_range_response {
    struct etcd_header header;
    uint64_t count;        /* of keys found */
    struct bytes value;    /* of the first; a view into the reply */
    uint64_t mod_revision; /* of the first */
};
struct etcd_status_response {
    struct etcd_header header;
    uint64_t leader; /* 0: none */
};

/* A linearizable read of one key (`serializable` is not set), or of the `rows` from it on. These are told by their end,
 * too: with a limit alone etcd also counts all keys behind them. The key is a number, as key_write makes it. */
void etcd_range_request_encode(struct bytes key, uint64_t rows, struct buf *out);
/* `lease` 0: none. */
void etcd_put_request_encode(struct bytes key, struct bytes value, uint64_t lease, struct buf *out);
void etcd_lease_request_encode(uint64_t ttl_s, struct buf *out);
int etcd_lease_response_decode(struct bytes reply, uint64_t *lease) MUST_USE;
/* If the key is there, it is put. */
void etcd_txn_request_encode(struct bytes key, struct bytes value, struct buf *out);
int etcd_txn_response_decode(struct bytes reply, bool *succeeded, struct etcd_header *out) MUST_USE;
int etcd_range_response_decode(struct bytes reply, struct etcd_range_response *out) MUST_USE;
int etcd_put_response_decode(struct bytes reply, struct etcd_header *out) MUST_USE;
/* All keys, from now on. */
void etcd_watch_request_encode(struct buf *out);
typedef void (*etcd_put_fn)(void *context, struct bytes key, uint64_t mod_revision);
/* Tells each put. *created: the watch has begun. ERR_CANCELED: it has ended. */
int etcd_watch_response_decode(struct bytes message, bool *created, etcd_put_fn put,
                               void *context) MUST_USE;
int etcd_status_response_decode(struct bytes reply, struct etcd_status_response *out) MUST_USE;

#endif
