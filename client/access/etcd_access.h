/* Kv.CheckEtcdAccess, for the etcd gateway. Thread-safe. */
#ifndef CLIENT_ACCESS_ETCD_ACCESS_H
#define CLIENT_ACCESS_ETCD_ACCESS_H

#include "client/shardkv.h"
#include "proto/etcd/messages_access.h"

/* Blocks, and appends the verdicts. It asks the group of *shard, which starts at 0. After an error,
 * *shard belongs to the next group. The errors are those of controller_client.h. */
int client_check_etcd_access(struct skv_client *client, struct msg_etcd_access_request request,
                             uint32_t *shard, uint32_t timeout_ms, struct buf *verdicts) MUST_USE;

/* Blocks. Whether a keyspace may be created, because a forced recovery would mark its head.
 * ERR_SHARD_RANGE: it overlaps an ordered prefix. ERR_UNSUPPORTED: the cluster version is below 0.4. */
int client_check_etcd_keyspace(struct skv_client *client, struct bytes name,
                               uint32_t timeout_ms) MUST_USE;

#endif
