/* What shardctl needs of a deletion beyond client/shardkv.h. */
#ifndef CLIENT_RANGE_DELETION_H
#define CLIENT_RANGE_DELETION_H

#include "base/bytes.h"
#include "client/shardkv.h"

typedef bool (*deletion_keep_fn)(void *context, struct bytes key);

/* The deletion neither deletes nor counts the keys for which `keep` returns true. Call it before
 * the first step. `keep` runs within skv_deletion_step, once for each key. It may keep only keys with
 * `prefix`, which is borrowed until the deletion is closed. */
void deletion_set_filter(struct skv_deletion *deletion, struct bytes prefix, deletion_keep_fn keep,
                         void *context);

/* A dry run, too, fails if the range has rows of a gateway. Call it before the first step. */
void deletion_probe_gateway_rows(struct skv_deletion *deletion);

#endif
