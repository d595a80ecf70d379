/* The snapshot of a consistent scan. A thread of its own takes it, renews it and unpins it, so that
 * opening a scan does not wait, and a reader that pauses does not lose it. */
#ifndef CLIENT_SCAN_PIN_H
#define CLIENT_SCAN_PIN_H

#include "client/snapshot/cluster_snapshot.h"

struct scan_pin;

struct scan_pin_options {
    struct cluster_snapshot_options snapshot; /* what it points at outlives the pin */
    /* On the pin's thread: the snapshot, which lives as long as the pin; or NULL and why an attempt
     * failed. Returns whether to try again. */
    bool (*taken)(void *context, const struct cluster_snapshot *snapshot, int error,
                  const char *why);
    void *context;
};

/* gives *out. ERR_BUSY: no thread could be started. */
int scan_pin_create(struct skv_client *client, const struct scan_pin_options *options,
                    struct scan_pin **out) MUST_USE;
/* Waits for an attempt in progress, and for the groups to release the views. NULL is fine. */
void scan_pin_destroy(struct scan_pin *pin);

/* As skv_scan_open without `consistent`, but it reads a pinned snapshot of all shards, which must
 * outlive the scan. */
int scan_open_pinned(struct skv_client *client, const struct cluster_snapshot *snapshot,
                     const struct skv_scan_options *options, struct skv_scan **out);

#endif
