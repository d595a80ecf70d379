/* The routine that returns a replica's unused disk space: when reclaim_policy.h says so, and on
 * request (Admin.Compact). On the leader it also runs the expiry sweep (expiry_sweep.h). */
#ifndef SHARDKV_SERVICE_SPACE_RECLAIMER_H
#define SHARDKV_SERVICE_SPACE_RECLAIMER_H

#include "proto/messages/messages.h"
#include "raft/runtime/node.h"
#include "shardkv/machine/kv_machine.h"

struct reclaimer;

struct reclaimer_options { /* all outlive the reclaimer */
    struct node *node;
    struct kv_machine *machine;
    const struct store *buffer;  /* the machine's write buffer */
    const struct store *rocksdb; /* the store below it */
};

int reclaimer_create(const struct reclaimer_options *options,
                     struct reclaimer **out) MUST_USE; /* gives */
/* Cancels a running pass and waits for it. Both accept NULL. */
void reclaimer_stop(struct reclaimer *reclaimer);
void reclaimer_destroy(struct reclaimer *reclaimer);

/* Requests a thorough pass that starts after this call, and returns its ticket. Any thread. */
uint64_t reclaimer_request(struct reclaimer *reclaimer);
/* Fills in all but the header, and returns the error of the pass if it is done. ERR_NOT_FOUND: this
 * process did not issue the ticket. Any thread. */
int reclaimer_result(struct reclaimer *reclaimer, uint64_t ticket,
                     struct msg_compact_response *out) MUST_USE;

#endif
