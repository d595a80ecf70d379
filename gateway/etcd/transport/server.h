/* Serves gRPC and JSON on one port. No function here suspends. */
#ifndef GATEWAY_ETCD_TRANSPORT_SERVER_H
#define GATEWAY_ETCD_TRANSPORT_SERVER_H

#include "base/bytes.h"

/* Call it after accounting_init. False: it cannot start a thread. */
bool etcd_server_init(uint64_t clients_max);
void etcd_server_accept(int fd); /* takes */
/* Call it about once a second. */
void etcd_server_tick(void);
/* Ends the streams. Each connection closes after its last call. */
void etcd_server_drain(void);
/* An accounting_evict_fn. */
size_t etcd_server_evict(uint64_t account);
size_t etcd_server_connection_count(void);

/* Appends the metrics that have labels. Any thread. */
void etcd_server_metrics(struct buf *out);

#endif
