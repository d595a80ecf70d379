/* The parts of the Lease service that other files use. */
#ifndef GATEWAY_ETCD_LEASE_LEASE_H
#define GATEWAY_ETCD_LEASE_LEASE_H

#include "gateway/etcd/log/write.h"
#include "gateway/etcd/transport/call.h"

/* These are for a write's `evaluate`. */
bool etcd_lease_exists(const struct etcd_keyspace *keyspace, int64_t id);
int64_t etcd_lease_unused_id(const struct etcd_keyspace *keyspace);

void etcd_lease_handle_keep_alive(struct etcd_call *call, const void *request);

#endif
