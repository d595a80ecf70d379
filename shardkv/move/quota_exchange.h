/* Reports to the controllers what this group's leader sees of each quota, and hears what all groups
 * see together (shardkv/service/quota/quota.h). While no controller answers, the group keeps its share
 * of each rate, and the rest of each storage allowance. */
#ifndef SHARDKV_MOVE_QUOTA_EXCHANGE_H
#define SHARDKV_MOVE_QUOTA_EXCHANGE_H

#include "cluster/policy/roles.h"
#include "base/rpc/rpc.h"
#include "shardkv/service/service.h"

struct quota_exchange;

struct quota_exchange_options {
    uint64_t cluster_id;
    uint64_t controllers_instance_id; /* 0: not known */
    uint64_t group_id;
    const struct clock *clock;
    struct rpc *rpc;
    const char *controllers; /* "host:port,host:port" */
    uint64_t seed;
    struct kv_service *service;
};

/* ERR_INVALID: a controller's address is none. gives *out; it runs. */
int quota_exchange_create(const struct quota_exchange_options *options,
                          struct quota_exchange **out) MUST_USE;
/* Waits until nothing of it runs. Before the service is destroyed. NULL is fine. */
void quota_exchange_destroy(struct quota_exchange *exchange);

#endif
