/* The pinned cluster snapshot that an export reads.
 *
 * A scan returns its rows in batches. A head's pages follow the head, so the batch usually holds all that
 * its keys need. Any other row is read from the snapshot on demand.
 *
 * All functions suspend. False means that `error` is set. */
#ifndef REDIS_EXPORT_SNAPSHOT_H
#define REDIS_EXPORT_SNAPSHOT_H

#include "base/limits/budget.h"
#include "client/snapshot/cluster_snapshot.h"
#include "gateway/redis/storage/frozen.h"

/* Zero it, and set `store`. The fields after `error` are private. */
struct export_snapshot {
    struct store *store;
    ARRAY(struct bytes) heads; /* the keys of the batch's head rows */
    bool has_more;             /* the scan has further batches */
    char error[STORE_ERROR_BYTES];

    struct cluster_snapshot pinned;
    struct frozen_source source;
    uint64_t renewed_ms;
    struct buf readable;
    struct buf prefix;
    struct buf from;
    struct skv_scan *scan;
    struct buf batch; /* { sized key, sized value } */
    ARRAY(struct tree_entry) rows;
    struct charge charge;
    int code; /* of the latest step on a pool thread */
};

/* `readable` is any prefix of rows that the user may read. */
bool export_snapshot_open(struct export_snapshot *snapshot, struct bytes readable);
void export_snapshot_close(struct export_snapshot *snapshot); /* also if it is not open */
/* Call it at least every few minutes. */
void export_snapshot_renew(struct export_snapshot *snapshot);

/* Starts a scan of the keys with this prefix. */
void export_snapshot_seek(struct export_snapshot *snapshot, uint32_t db, struct bytes prefix);
/* While `has_more`: replaces the batch. It may have no heads. */
bool export_snapshot_next(struct export_snapshot *snapshot);
/* Runs a transaction in which tx_get reads the snapshot. */
bool export_snapshot_run(struct export_snapshot *snapshot, tx_body_fn body, void *context);
/* Sets `error` unless the code is SKV_OK. */
bool export_snapshot_check(struct export_snapshot *snapshot, int code);

#endif
