/* A cluster snapshot (client/snapshot/cluster_snapshot.h) that stays pinned while a command of shardctl reads
 * it. A thread renews it once a minute.
 *
 * While a snapshot is pinned, SIGINT, SIGTERM and SIGHUP first unpin it, and then have the effect
 * that they had before. A process therefore has one pin at a time. Thread: main. */
#ifndef CLIENT_CTL_BACKUP_PIN_H
#define CLIENT_CTL_BACKUP_PIN_H

#include "client/snapshot/cluster_snapshot.h"
#include "proto/config.h"

/* How many snapshots a command takes before it gives up, if each one is lost. */
enum { PIN_SNAPSHOTS_MAX = 10 };

/* Valid after {0}. */
struct pin {
    bool held; /* `snapshot` is pinned, and `keeper` runs */
    struct cluster_snapshot snapshot;
    struct skv_client *client;
    pthread_t keeper;
    char why[SKV_ERROR_TEXT_BYTES];
};

/* Pins a snapshot of all shards that were ever assigned to a group. The caller needs
 * permission to read the keys with `prefix`, which must outlive the pin. Without a prefix, the
 * snapshot is linearizable if the servers can do that. Errors are those of
 * cluster_snapshot_take, and ERR_CANCELED after a signal; pin->why explains them. */
int pin_take(struct pin *pin, struct skv_client *client, const struct config *config,
             struct bytes prefix, uint64_t timeout_ns) MUST_USE;
/* Unpins and frees the snapshot, if there is one. `pin` can take another one afterwards. */
void pin_release(struct pin *pin);

#endif
