/* The gateways that a node can run. */
#ifndef NODE_GATEWAYS_GATEWAYS_H
#define NODE_GATEWAYS_GATEWAYS_H

#include <stdbool.h>

enum node_gateway_id { NODE_GATEWAY_REDIS, NODE_GATEWAY_ETCD, NODE_GATEWAY_COUNT };

struct node_gateway {
    const char *name; /* as in --NAME-listen, and in the labels of its metrics */
    const char *title;
    const char *program;
    const char *file; /* its settings, log and metrics are FILE.conf, FILE.log and FILE.prom */
    bool identifies_by_certificate; /* so only the cluster's CA may issue those of its clients */
    bool advertises_url;
};
extern const struct node_gateway node_gateways[NODE_GATEWAY_COUNT];

/* The gateway whose `file` and `suffix` form `name`, or NODE_GATEWAY_COUNT. */
enum node_gateway_id node_gateway_of_file(const char *name, const char *suffix);

#endif
