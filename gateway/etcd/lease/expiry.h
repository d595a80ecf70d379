/* Revokes the leases whose rows have expired. */
#ifndef GATEWAY_ETCD_LEASE_EXPIRY_H
#define GATEWAY_ETCD_LEASE_EXPIRY_H

/* Call it before the first keyspace is opened. */
void etcd_leases_init(void);

#endif
