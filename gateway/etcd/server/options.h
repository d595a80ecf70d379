/* The flags that only the etcd gateway has. The others are in gateway_options(). */
#ifndef GATEWAY_ETCD_SERVER_OPTIONS_H
#define GATEWAY_ETCD_SERVER_OPTIONS_H

#include "gateway/common/process/options.h"

/* The release whose behavior the gateway follows. Kubernetes sends progress requests from 3.5.13 on,
 * and kubeadm refuses an external etcd before 3.5.24. */
#define ETCD_SERVER_VERSION  "3.5.24"
#define ETCD_CLUSTER_VERSION "3.5.0"

struct etcd_options {
    const char *keyspace;      /* the default one */
    const char *advertise_url; /* or NULL */
    uint64_t request_bytes_max;
    uint64_t txn_ops_max;
    uint64_t progress_interval_ns;
    uint64_t keyspace_idle_ns;
    bool
        allow_anonymous; /* in a cluster with TLS, clients without a certificate get the default keyspace */
};

extern const struct gateway_program etcd_program;
/* Any thread; constant once loaded. Before that, as in unit tests, it has the defaults. */
const struct etcd_options *etcd_options(void);

#endif
