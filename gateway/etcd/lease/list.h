/* Puts leases into the order of their expiry, which only their rows know. */
#ifndef GATEWAY_ETCD_LEASE_LIST_H
#define GATEWAY_ETCD_LEASE_LIST_H

#include "base/containers/array.h"
#include "gateway/etcd/log/keyspace.h"

struct listed_lease {
    int64_t id;
    uint64_t position;  /* of the grant */
    uint64_t expiry_ms; /* on the monotonic clock; 0: it is overdue */
};

/* A zeroed list is empty. */
struct lease_list {
    ARRAY(struct listed_lease) leases;
};

/* IDs must rise. */
void lease_list_add(struct lease_list *list, const struct etcd_record *grant);
/* Includes what lease_list_encode will need. */
size_t lease_list_bytes(const struct lease_list *list);
/* Suspends. Appends the field `leases` of a LeaseLeasesResponse, with the first to expire first. */
enum etcd_error lease_list_encode(struct lease_list *list, struct etcd_keyspace *keyspace,
                                  struct buf *out);
/* Leaves it empty. */
void lease_list_deinit(struct lease_list *list);

#endif
