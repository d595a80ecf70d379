/* What the commands on a single key share. The functions print errors and return an exit code. */
#ifndef SHARDCTL_KEYS_KV_H
#define SHARDCTL_KEYS_KV_H

#include "backup/formats/encoding.h"
#include "proto/operations.h"
#include "shardctl/ctl.h"

#define TTL_NS_MIN NS_PER_MS
#define TTL_NS_MAX (TTL_MS_MAX * NS_PER_MS)

struct kv_request {
    enum op_kind kind;
    struct bytes key;
    uint64_t number;          /* the version, the TTL or a get's maximum staleness in ms */
    struct skv_update update; /* also holds the value of an operation without TTL options */
};

int ctl_kv_read_key(struct ctl *ctl, enum encoding encoding, const char *word, struct buf *key);
/* Connects, runs the request and prints its result. */
int ctl_kv_execute(struct ctl *ctl, enum encoding encoding, const struct kv_request *request);

#endif
