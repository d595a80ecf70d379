/* See gateways.h. */
#include "node/gateways/gateways.h"

#include <string.h>

const struct node_gateway node_gateways[NODE_GATEWAY_COUNT] = {
    [NODE_GATEWAY_REDIS] = {.name = "redis",
                            .title = "Redis",
                            .program = "shardkv-redis",
                            .file = "gateway"},
    [NODE_GATEWAY_ETCD] = {.name = "etcd",
                           .title = "etcd",
                           .program = "shardkv-etcd",
                           .file = "etcd-gateway",
                           .identifies_by_certificate = true,
                           .advertises_url = true},
};

enum node_gateway_id node_gateway_of_file(const char *name, const char *suffix)
{
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        size_t size = strlen(node_gateways[id].file);
        if (strncmp(name, node_gateways[id].file, size) == 0 && strcmp(name + size, suffix) == 0) {
            return id;
        }
    }
    return NODE_GATEWAY_COUNT;
}
