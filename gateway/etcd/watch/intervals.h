/* A set of key ranges, which finds those that contain a key. It is a treap in the order of the
 * ranges' starts, where each node knows the greatest end in its subtree. */
#ifndef GATEWAY_ETCD_WATCH_INTERVALS_H
#define GATEWAY_ETCD_WATCH_INTERVALS_H

#include "base/bytes.h"

/* Set the first three fields. */
struct interval {
    struct bytes start;
    struct bytes end;  /* exclusive; empty: unbounded */
    uint64_t priority; /* random */
    struct bytes end_max;
    struct interval *left, *right;
};

bool interval_contains(const struct interval *interval, struct bytes key);

/* Both return the new root. The root of an empty set is NULL. */
struct interval *intervals_add(struct interval *root, struct interval *interval);
struct interval *intervals_remove(struct interval *root, struct interval *interval);

/* It must not change the set. */
typedef void (*interval_visit_fn)(void *context, struct interval *interval);
void intervals_find(struct interval *root, struct bytes key, interval_visit_fn visit,
                    void *context);

#endif
