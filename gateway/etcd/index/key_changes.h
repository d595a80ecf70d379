/* Finds the changes of a few keys without reading the history of all others. */
#ifndef GATEWAY_ETCD_INDEX_KEY_CHANGES_H
#define GATEWAY_ETCD_INDEX_KEY_CHANGES_H

#include "gateway/etcd/index/index.h"

/* As etcd_index_changes, but it visits only the changes of `keys`. It takes less than a millisecond,
 * plus the visits. False: there are too many changes for that, and it has visited none. */
bool etcd_index_key_changes(const struct etcd_index *index, struct etcd_keys keys,
                            uint64_t position, etcd_visit_fn visit, void *context);

/* For this query only: the puts and deletes in key order. index.c defines it. */
const struct entry_tree *etcd_index__keys(const struct etcd_index *index);

#endif
