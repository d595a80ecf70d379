/* Talking to the controllers: finds the leader among their addresses, retries with jittered
 * back-off until the deadline under one sequence number, and watches configs. Used by libshardkv,
 * shardctl and the shard groups.
 *
 * What a call's `error` says about the command, since the table's outcome of a transport error is
 * not enough here:
 *   OK                 the leader answered with code 0
 *   ERR_TIMEOUT        unknown: some attempt may have been executed, and no later one was answered
 *   ERR_UNAVAILABLE    not done: no controller could be reached, nothing left this process
 *   ERR_NOT_LEADER, NO_QUORUM, BUSY, SHUTDOWN
 *                      not done: controllers answered until the deadline, none of them could take it
 *   ERR_CANCELED       unknown: the client was destroyed meanwhile
 *   ERR_WRONG_CLUSTER  not done: most of the controllers' addresses belong to a cluster with another
 *                      name. Short of that, a foreign server counts as an unreachable one
 *   any other          the controllers' final answer; its row in base/error.h holds */
#ifndef CLIENT_CONTROLLER_CLIENT_H
#define CLIENT_CONTROLLER_CLIENT_H

#include "base/clock.h"
#include "base/error.h"
#include "proto/config.h"

struct rpc;
struct controller_client;

/* `addresses`: "host:port,host:port". ERR_INVALID names the bad one in `why`. `cluster_id` 0: not
 * checked. gives *out. */
int controller_client_create(struct rpc *rpc, const struct clock *clock, const char *addresses,
                             uint64_t cluster_id, uint64_t seed, struct controller_client **out,
                             char *why, size_t why_size) MUST_USE;
/* Only whether `addresses` could be used so; the same words in `why`. */
int controller_addresses_check(const char *addresses, char *why, size_t why_size) MUST_USE;
/* Adds a controller that no known address may lead to. Ignores an invalid address. */
void controller_client_learn(struct controller_client *client, const char *address);
/* The address at which an attempt last timed out; "": none. */
void controller_client_silent_address(struct controller_client *client,
                                      char out[ADDRESS_BYTES_MAX]);
/* Makes the next call start at another address. NULL is fine. */
void controller_client_skip(struct controller_client *client);
/* True if no call, callback or watch is in progress, so that destroying it would not wait. */
bool controller_client_is_idle(struct controller_client *client);
/* Waits: ends watches and calls under way. Never from a callback. NULL is fine. */
void controller_client_destroy(struct controller_client *client);

/* Which cluster a set of controllers belongs to. */
struct cluster_identity {
    uint64_t cluster_id;  /* 0: not known */
    uint64_t instance_id; /* of the controllers (proto/instance_id.h); 0: not known */
};
/* Asks all given addresses at once, and adopts the identity that most of them report. A cluster ID
 * given at creation excludes all others. Blocks until a majority agrees, all have answered, or a
 * quarter of the time to `deadline_ns` has passed (1.5 s at most). *out stays as it is if no
 * cluster is confirmed; controller_client_confirm_first then applies, but waits for no more than
 * that quarter. ERR_WRONG_CLUSTER with `why`: two clusters are tied, or most of the addresses
 * belong to a cluster with another name. ERR_UNSUPPORTED with `why`: it runs 0.3.0 or earlier. */
int controller_client_identify(struct controller_client *client, uint64_t deadline_ns,
                               struct cluster_identity *out, char *why, size_t why_size) MUST_USE;
/* Calls and the watch wait until a cluster is confirmed: at least half of the given addresses report
 * it or are in its controllers' member lists, or it has been the only one to answer for 15 s. Calls
 * keep asking until their deadline, and then fail with ERR_UNAVAILABLE. No effect once an instance ID is known. Before the first call. */
void controller_client_confirm_first(struct controller_client *client);
/* For a caller that already knows the controllers' instance ID. Before the first call. */
void controller_client_expect(struct controller_client *client, uint64_t instance_id);
/* The addresses are replicas of the shard group with this instance ID (0: not known), not
 * controllers. Applies from the next attempt on, also of calls in flight. */
void controller_client_expect_group(struct controller_client *client, uint64_t instance_id);
/* A BUSY answer ends a call with ERR_BUSY instead of being retried, even if an earlier attempt may
 * have been executed. Before the first call. */
void controller_client_fail_on_busy(struct controller_client *client);

/* Asynchronous unary calls with the retry rules above. `done` runs exactly once iff OK is returned,
 * on an rpc thread, and must not block. `text` is for people. `reply`: the response message's bytes
 * (msg_change_response, msg_query_response), borrowed; empty unless a controller answered. */
typedef void (*controller_done_fn)(void *context, int error, const char *text, struct bytes reply);
/* takes `request`: the whole encoded message; its header holds the ids of
 * controller_client_next_ids. ERR_SHUTDOWN while being destroyed, ERR_BUSY over
 * CONTROLLER_CALLS_MAX under way. */
int controller_client_call(struct controller_client *client, const char *method,
                           struct buf *request, uint64_t deadline_ns, controller_done_fn done,
                           void *context) MUST_USE;
/* The same, for a write without a session, where a refusal says nothing about earlier attempts.
 * Before `done` runs, *maybe_executed is set to whether any attempt had an unknown outcome. */
int controller_client_call_tracked(struct controller_client *client, const char *method,
                                   struct buf *request, uint64_t deadline_ns,
                                   controller_done_fn done, void *context,
                                   bool *maybe_executed) MUST_USE;
/* Ends the calls in flight that have this `context`, as if their deadline had passed. Does not wait. */
void controller_client_expire(struct controller_client *client, const void *context);
/* Blocking form, for command lines. Appends the response to `reply`. */
int controller_client_call_wait(struct controller_client *client, const char *method,
                                struct buf *request, uint64_t deadline_ns, struct buf *reply,
                                char *text, size_t text_size) MUST_USE;
/* This client's id and a fresh sequence (commands are sent one at a time by people, so acked_below
 * = sequence). */
void controller_client_next_ids(struct controller_client *client, uint64_t *client_id,
                                uint64_t *sequence);

enum { CONTROLLER_CALLS_MAX = 64 };

/* Pushes configs: each number from `from_number` on, in order, none twice, for ever until destroy;
 * reconnects by itself and goes on where it was. `changed` runs on an rpc thread, must not block,
 * and borrows the config. One watch a client. */
typedef void (*controller_config_fn)(void *context, const struct config *config);
int controller_client_watch(struct controller_client *client, uint64_t from_number,
                            controller_config_fn changed, void *context) MUST_USE;
/* The same, but only the newest config is wanted: numbers may be skipped, and go back only when other
 * controllers gave it, founded anew (config->foundation), whose numbers are their own. */
int controller_client_watch_latest(struct controller_client *client, controller_config_fn changed,
                                   void *context) MUST_USE;
/* Before controller_client_watch_latest: an encoded route_update may come in place of a config. The first
 * builds on `known`, if that is not NULL. Runs as `changed` does. */
typedef void (*controller_update_fn)(void *context, struct bytes update);
void controller_client_want_updates(struct controller_client *client, const struct config *known,
                                    controller_update_fn updated);
/* Before the watch: users and roles are told, too, now and whenever they change, as roles_encode
 * writes them. For servers of the cluster; others are not given any. Runs as `changed` does,
 * with the watch's context. */
typedef void (*controller_roles_fn)(void *context, struct bytes roles);
void controller_client_want_roles(struct controller_client *client, controller_roles_fn changed);
/* The same, but `changed` may get a list of deltas instead, so it must not drop a message that it
 * has not applied: see roles_message_queue. */
void controller_client_want_role_deltas(struct controller_client *client,
                                        controller_roles_fn changed);
/* Before the watch: the clients that have the same `checks` check their silent watches with one query
 * for all (watch_checks.h). It must outlive the client. NULL is fine. */
struct watch_checks;
void controller_client_share_checks(struct controller_client *client, struct watch_checks *checks);
/* Before the watch: from now on a warning is logged when no controller gives a config, and why. For
 * servers; a library says nothing on its program's standard error. */
void controller_client_warn(struct controller_client *client);
/* True, with the reason, while the controllers keep denying the config watch. */
bool controller_client_is_denied(struct controller_client *client, char *why, size_t why_size);

#endif
