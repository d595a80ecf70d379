/* Serves gRPC and JSON on one port. */
#ifndef GATEWAY_ETCD_TRANSPORT_SERVER_H
#define GATEWAY_ETCD_TRANSPORT_SERVER_H

#include "base/bytes.h"

#define ETCD_API_VERSION "3.5.21"
#define ETCD_CLUSTER_VERSION "3.5.0"

struct etcd_server_options {
    const char *address; /* has passed parse_listen_address */
    uint64_t clients_max;
    uint64_t request_bytes_max; /* etcd's --max-request-bytes */
    bool uses_tls;              /* the caller has called listen_tls_load */
};

/* Copies `options`, and starts listening. */
bool etcd_server_open(const struct etcd_server_options *options, char *why, size_t why_size);
/* Call it about once a second, outside fibers. */
void etcd_server_tick(void);
/* Stops listening, and ends the streams. Each connection closes after its last call. */
void etcd_server_drain(void);
size_t etcd_server_connection_count(void);

/* Appends the metrics that have labels. Any thread. */
void etcd_server_metrics(struct buf *out);

#endif
