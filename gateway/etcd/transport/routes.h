/* Finds the method of a path, and keeps the metrics of each method. */
#ifndef GATEWAY_ETCD_TRANSPORT_ROUTES_H
#define GATEWAY_ETCD_TRANSPORT_ROUTES_H

#include "base/metrics.h"
#include "gateway/etcd/transport/call.h"

#include <grpc/status.h>

enum { STATUS_CODE_COUNT = GRPC_STATUS_UNAUTHENTICATED + 1 };

enum call_format {
    CALL_FORMAT_JSON,
    CALL_FORMAT_GRPC,
    CALL_FORMAT_PAGE, /* a GET, whose reply is sent unchanged */
};

struct etcd_route {
    const struct etcd_method *method;
    struct bytes path;
    bool is_page;
    bool is_public;     /* it needs neither access nor a keyspace */
    bool is_open_ended; /* a stream, or a call that waits for other clients */
    bool only_reads;
    bool takes_password;
    bool serves_strangers; /* clients without credentials, which get no keyspace */
    _Atomic uint64_t open_count;
    _Atomic uint64_t ended_counts[STATUS_CODE_COUNT];
    struct metric_times seconds;
};

/* These have no message types. Their handlers get the request as a `struct bytes`. */
extern const struct etcd_method etcd_public_methods[], etcd_readiness_methods[];

void etcd_routes_init(void);
/* NULL: there is none. */
struct etcd_route *etcd_route_find(enum call_format format, struct bytes path);
/* What follows "/v3/" or one of its older names. Empty for any other path. */
struct bytes etcd_route_json_name(struct bytes path);

#endif
