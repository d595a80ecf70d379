/* Appends to a keyspace's log. Waiting writes are evaluated in order, and share one commit. */
#ifndef GATEWAY_ETCD_LOG_WRITE_H
#define GATEWAY_ETCD_LOG_WRITE_H

#include "gateway/etcd/log/keyspace.h"

struct etcd_batch;

struct etcd_write {
    /* Reads the index at etcd_batch_revision, and adds its changes, which an error discards. It may suspend
     * to load values; the index stays unchanged meanwhile. It runs again if another gateway commits first. */
    enum etcd_error (*evaluate)(void *context, struct etcd_batch *batch);
    /* Runs once, and must not suspend. The result of the last `evaluate` is passed only when the cluster
     * has confirmed the state that it saw, even if it changed nothing. */
    etcd_done_fn done;
    void *context;
    uint64_t account;
};
/* Copies `write`, and runs no callback before it returns. */
void etcd_write_start(struct etcd_keyspace *keyspace, const struct etcd_write *write);
/* Suspends, and does not use `done`. */
enum etcd_error etcd_write_run(struct etcd_keyspace *keyspace, const struct etcd_write *write);

/* It rises by one with this write's first put or delete. */
int64_t etcd_batch_revision(const struct etcd_batch *batch);
int64_t etcd_batch_compacted(const struct etcd_batch *batch);
/* Sets the blobs before the commit, with one round of gets for all writes. They must live until `done`
 * or the next `evaluate`. */
void etcd_batch_want_values(struct etcd_batch *batch, struct etcd_value *values, size_t count);

/* These copy their arguments and change the index, so do not call them during a visit. The caller has
 * checked the request. */
void etcd_batch_put(struct etcd_batch *batch, struct bytes key, struct bytes value, int64_t lease);
void etcd_batch_delete(struct etcd_batch *batch, struct bytes key);
void etcd_batch_compact(struct etcd_batch *batch, int64_t revision);
void etcd_batch_grant(struct etcd_batch *batch, int64_t id, int64_t ttl_s);
/* Also deletes its keys. With `if_expired`, the write fails with ETCD_LEASE_EXISTS if the lease's row exists. */
void etcd_batch_revoke(struct etcd_batch *batch, int64_t id, bool if_expired);

/* ---- for a writer that must resolve ETCD_TIMEOUT ---- */

/* Also returns a random tag, which it stores with the put. */
int64_t etcd_batch_put_tagged(struct etcd_batch *batch, struct bytes key, struct bytes value,
                              int64_t lease);
/* Suspends. Reads the tag of a committed put; a tentative one gives 0. ETCD_COMPACTED: try again. */
enum etcd_error etcd_batch_read_tag(struct etcd_batch *batch, uint64_t position, int64_t *tag);
/* Commits the batch even if it has no changes. After that, no earlier commit can land. */
void etcd_batch_fence(struct etcd_batch *batch);

/* ---- for the importer ---- */

/* The keyspace, and this write's further changes, get this revision, unless it is below the current one. */
void etcd_batch_raise(struct etcd_batch *batch, int64_t revision);
/* Raises the revision to that of `record`, a put or delete, and adds it with its other fields. */
void etcd_batch_import(struct etcd_batch *batch, const struct etcd_record *record,
                       struct bytes value);
void etcd_batch_set_importing(struct etcd_batch *batch, uint64_t source_id);

#endif
