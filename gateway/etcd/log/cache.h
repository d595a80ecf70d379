/* A bounded cache of the record and value rows of all keyspaces. */
#ifndef GATEWAY_ETCD_LOG_CACHE_H
#define GATEWAY_ETCD_LOG_CACHE_H

#include "gateway/etcd/log/cluster.h"

struct etcd_cache_key {
    const void *keyspace;
    uint64_t epoch;
    uint64_t position;
    enum etcd_row_kind kind;
};

/* Takes `blob`, and replaces any earlier one. */
void etcd_cache_put(struct etcd_cache_key key, uint64_t version, struct blob *blob);
/* NULL also if its version is higher. The blob is valid until the cache changes. */
struct blob *etcd_cache_get(struct etcd_cache_key key, uint64_t version_max);
void etcd_cache_remove(struct etcd_cache_key key);

#endif
