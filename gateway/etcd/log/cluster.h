/* Reads and writes a keyspace's rows. All functions that use the cluster suspend. */
#ifndef GATEWAY_ETCD_LOG_CLUSTER_H
#define GATEWAY_ETCD_LOG_CLUSTER_H

#include "client/shardkv.h"
#include "gateway/etcd/wire/errors.h"
#include "proto/etcd/rows.h"
#include "proto/transaction.h"

enum { ETCD_GETS_MAX = 1024 };

struct etcd_cluster {
    struct skv_client *client;
    struct bytes name; /* of the keyspace */
    uint32_t timeout_ms;
};

struct etcd_row {
    uint64_t number;
    size_t size_max;   /* 0: any */
    uint64_t version;  /* 0: it is absent */
    struct blob *blob; /* NULL: it is absent or too large */
};

/* For an operation that was not done. */
enum etcd_error etcd_cluster_error(int code);

/* Gets up to ETCD_GETS_MAX rows by their numbers. Gives their blobs, also after an error. */
enum etcd_error etcd_cluster_get(const struct etcd_cluster *cluster, enum etcd_row_kind kind,
                                 struct etcd_row *rows, size_t count);

/* Whether steps with so many key and value bytes need a large transaction. */
bool etcd_cluster_is_large(size_t step_count, size_t bytes);
/* A full quota gives SKV_NO_SPACE too, with the version RESULT_QUOTA_FULL. A removal then tries the
 * overdraft. */
struct skv_result etcd_cluster_commit(const struct etcd_cluster *cluster,
                                      const struct txn_step *steps, size_t count, bool is_removal);
/* Does nothing, and returns ETCD_OK too, unless the head has this version. */
enum etcd_error etcd_cluster_replace_head(const struct etcd_cluster *cluster, uint64_t version,
                                          const struct etcd_head *head);

#endif
