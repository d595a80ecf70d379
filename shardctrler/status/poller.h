/* Asks replicas for their status. The controller's observer, balancer, fence driver and host
 * tracker each own a poller, and decide when to ask whom. group_poll.h asks all replicas at once.
 *
 * A target changes only inside the functions below, never on an RPC thread. So its owner reads it
 * without a lock, and may move it in memory at any time.
 *
 *   idle --poller_ask--> asking --poller_collect--> idle, with the status or without any
 *   any  --poller_disconnect--> idle, without a status
 *
 * Invariants:
 *   1. A target has at most one poll in flight.
 *   2. `status` is the answer to the last collected poll. A failure never leaves an older one.
 *   3. `status` comes from the target's group, and from its replica if it names one.
 *   4. The answer to a poll that was in flight at a disconnect is never delivered.
 *
 * One thread, except for poller_stop. Only poller_wait and poller_sleep block. */
#ifndef SHARDCTRLER_STATUS_POLLER_H
#define SHARDCTRLER_STATUS_POLLER_H

#include "base/clock.h"
#include "base/rpc/rpc.h"
#include "proto/messages/messages.h"

struct poller;
struct poller_call;

/* Zeroed, it is idle. Disconnect it before you change its address or free it. */
struct poller_target {
    char address[ADDRESS_BYTES_MAX];
    uint64_t group_id;
    uint64_t replica_id;  /* 0: any */
    uint64_t instance_id; /* a server of another instance refuses the calls; 0: any */
    /* Of the last collected poll: */
    struct msg_status_response *status; /* NULL: it failed */
    uint64_t status_ns;                 /* when it was requested, so it is at least this fresh */
    bool has_sizes;
    int error; /* of the RPC; 0 also if the answer was a refusal, or came from another server */
    /* The poller's: */
    struct poller_call *call;    /* NULL: idle */
    struct rpc_channel *channel; /* kept between polls, because TLS handshakes are costly */
};

/* gives. Each call ends after `timeout_ns` at the latest. */
struct poller *poller_create(struct rpc *rpc, const struct clock *clock, uint64_t timeout_ns);
/* After its targets were disconnected. It does not wait for their cancelled calls. */
void poller_destroy(struct poller *poller);

/* The target must be idle. It keeps its status until the poll is collected. */
void poller_ask(struct poller *poller, struct poller_target *target,
                const struct msg_status_request *request);
/* True: the poll has ended, and the target has its result. ERR_UNAVAILABLE also disconnects it, so
 * that the next poll does not wait for the channel's backoff. */
bool poller_collect(struct poller_target *target);
/* Cancels all calls to the target. */
void poller_disconnect(struct poller_target *target);

/* Returns once any call has ended since it last returned. False: the poller was stopped. */
bool poller_wait(struct poller *poller);
/* False: the poller was stopped. */
bool poller_sleep(struct poller *poller, uint64_t until_ns);
/* Interrupts the present and all later waits and sleeps. */
void poller_stop(struct poller *poller);

/* Calls any method on the target's connection. takes the memory of `request`; gives the call. */
struct poller_call *poller_call_start(struct poller *poller, struct poller_target *target,
                                      const char *method, struct buf *request);
/* NULL: it is in flight. Only `error` and `reply` are set. They live until the call is released. */
const struct rpc_result *poller_call_result(const struct poller_call *call);
/* Does not cancel the call. NULL is fine. */
void poller_call_release(struct poller_call *call);

#endif
