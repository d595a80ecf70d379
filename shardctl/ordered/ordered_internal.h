/* What the files of `shardctl ordered` share. */
#ifndef SHARDCTL_ORDERED_ORDERED_INTERNAL_H
#define SHARDCTL_ORDERED_ORDERED_INTERNAL_H

#include "backup/formats/encoding.h"
#include "proto/messages/messages.h"
#include "proto/ranges/range_info.h"
#include "shardctl/ordered/ordered.h"

enum { ORDERED_AGAIN = -1 }; /* instead of an exit code: look at the cluster again */

struct ordered_run {
    struct ctl *ctl;
    struct bytes key;
    uint64_t timeout_ns;
    bool is_confirmed;            /* by --yes */
    bool asks;                    /* before it adds the first prefix */
    bool is_checked;              /* the new prefix had no keys, and the operator has agreed */
    uint64_t fence_config;        /* a config that has this command's fence; 0: none yet */
    uint64_t version_deadline_ns; /* of the wait for cluster version 0.4; 0: not begun */
    struct buf merge_bound;       /* the bound that a merge removes; empty until it is chosen */
    char waits_for[RPC_ERROR_TEXT_BYTES_MAX];
    /* Results: */
    uint64_t config_number;
    bool changed;
};

/* One attempt, given the newest config. It returns an exit code or ORDERED_AGAIN. */
typedef int (*ordered_attempt_fn)(struct ordered_run *run, const struct msg_query_response *state);
int ordered__try_add(struct ordered_run *run, const struct msg_query_response *state);
int ordered__try_split(struct ordered_run *run, const struct msg_query_response *state);
int ordered__try_merge(struct ordered_run *run, const struct msg_query_response *state);
int ordered__repeat(struct ordered_run *run, ordered_attempt_fn attempt);
/* Sets the header and run->config_number. It may return ORDERED_AGAIN. */
int ordered__send(struct ordered_run *run, struct msg_change_ranges_request *request);

int ordered__list(struct ctl *ctl, enum encoding encoding);

#endif
