/* Reads and changes the rows of an etcd keyspace, for `shardctl etcd`, backups and restores. Functions
 * that return int return an exit code, and have reported any failure. Thread: main. */
#ifndef SHARDCTL_ETCD_KEYSPACE_H
#define SHARDCTL_ETCD_KEYSPACE_H

#include "base/containers/array.h"
#include "proto/etcd/prefix.h"
#include "shardctl/ctl.h"

struct keyspace {
    struct ctl *ctl;
    struct skv_client *client;
    char name[ETCD_NAME_BYTES_MAX + 1];
    struct buf prefix;
    struct buf head_key;
    /* As last read or written: */
    struct etcd_head head; /* zero unless it exists */
    uint64_t version;      /* of the head's row; 0: there is none */
    bool exists;           /* that row is a head, and not an application's value */
    /* Changes that are not committed yet: */
    ARRAY(struct skv_step) steps;
    struct buf step_bytes;
};

int keyspace_check_name(const struct ctl *ctl, const char *name);
/* gives. The name must be valid. */
struct keyspace *keyspace_create(struct ctl *ctl, struct skv_client *client, struct bytes name);
void keyspace_destroy(struct keyspace *keyspace);
int keyspace_read_head(struct keyspace *keyspace);
/* Fails with CTL_NOT_FOUND unless it exists. */
int keyspace_require(const struct keyspace *keyspace);
/* Refuses a cluster that cannot serve the keyspace. */
int keyspace_check_cluster(const struct keyspace *keyspace);

/* Visits the existing keyspaces that have keys with the prefix, until `visit` fails. */
typedef int (*keyspace_visit_fn)(void *context, struct keyspace *keyspace);
int keyspaces_visit(struct ctl *ctl, struct skv_client *client, struct bytes prefix,
                    keyspace_visit_fn visit, void *context);

/* gives *out, or NULL after a failure. The default prefix is the keyspace's. */
int keyspace_scan(const struct keyspace *keyspace, struct skv_scan_options options,
                  struct skv_scan **out);
/* NULL at the end, or if *code is or becomes a failure. */
const struct skv_row *keyspace_next(const struct keyspace *keyspace, struct skv_scan *scan,
                                    int *code);

/* Copies a change, and commits when there are many. Every commit requires the head to be unchanged,
 * so a concurrent restore or deletion fences this one. */
int keyspace_change(struct keyspace *keyspace, struct skv_step step);
int keyspace_commit(struct keyspace *keyspace);
/* Creates an empty keyspace, unless the head's row exists. */
int keyspace_ensure(struct keyspace *keyspace);

/* Refuses a cluster that cannot store this retention. */
int keyspace_check_retention(const struct keyspace *keyspace, struct etcd_retention retention);
/* Changes the head of an existing keyspace. */
int keyspace_set_retention(struct keyspace *keyspace, struct etcd_retention retention);

/* Makes gateways refuse the keyspace, and raises its revision above `saved`'s and every issued one.
 * NULL marks a deletion. Unless `overwrite` is set, it fails if clients have written since the head
 * was read. */
int keyspace_mark(struct keyspace *keyspace, const struct etcd_head *saved, bool overwrite);
/* Lets gateways serve the rows that `saved` describes, in a new epoch. */
int keyspace_unmark(struct keyspace *keyspace, struct etcd_head saved);
/* Whether replacing the keyspace could lose a client's write. */
static inline bool keyspace_has_data(const struct etcd_head *head)
{
    return head->position > 1 && !head->is_restoring;
}
static inline bool keyspace_is_deleting(const struct etcd_head *head)
{
    return head->is_restoring && head->position == 0;
}
/* Keeps the head, so that the revision does not go back. */
int keyspace_empty(struct keyspace *keyspace);
int keyspace_delete(struct keyspace *keyspace);

#endif
