/* The interface of libshardkv for programs of this project: the servers, the gateways, shardctl and
 * the MapReduce worker. It adds to shardkv.h, and the shared library does not export it. All its
 * types are opaque, and client_internal.h is private to client/.
 *
 * Functions are thread-safe. Unless they say otherwise, they return 0 or a code of base/error.h.
 *
 * Larger features have headers of their own, such as batching.h, snapshot/cluster_snapshot.h and
 * watch/watch_journal.h. The test structure.includes refuses any that includes client_internal.h. */
#ifndef CLIENT_EMBEDDED_H
#define CLIENT_EMBEDDED_H

#include "base/clock.h"
#include "base/rpc/rpc.h"
#include "client/shardkv.h"
#include "proto/config.h"
#include "proto/request/request_id.h"

#include <stdatomic.h>

struct asked_group;
struct controller_client;
struct msg_route;

/* ---- a client inside a server ----
 *
 * It has no threads and no config watch of its own. The server supplies configs, and the client
 * queries the controllers only when its config proves stale. */

struct client_embedding {
    struct rpc *groups_rpc; /* taken, also on failure; see base/rpc/delegate.h */
    struct rpc *controllers_rpc;
    const char *controllers;
    uint64_t cluster_id;
    const struct config *config;
};
/* gives *out. Does not block. ERR_INVALID: bad controller addresses. */
int client_embedded_open(const struct client_embedding *embedding,
                         struct skv_client **out) MUST_USE;
/* These two neither block nor run callbacks. */
void client_embedded_set_config(struct skv_client *client, const struct config *config);
/* Refuses new commands, and completes the others as if their deadlines had passed. */
void client_embedded_stop(struct skv_client *client);
/* takes. Blocks, so never call it from a callback. */
void client_embedded_close(struct skv_client *client);

/* ---- any client ---- */

/* The clock of the client's deadlines. */
const struct clock *client_clock(const struct skv_client *client);
uint64_t client_cluster_id(const struct skv_client *client);

/* Converts a code of base/error.h into one of shardkv.h. */
int client_code(int error);
/* The missing permission or exhausted quota if `code` stands for one, else skv_code_text. */
void client_reason(struct skv_client *client, int code, char *why, size_t why_size);

/* ---- commands ---- */

/* The `manner` of a command is any of these, or 0. */
enum {
    CLIENT_WAITS = 1,         /* for room, until the deadline; else there may be none: ERR_BUSY */
    CLIENT_DEFERS = 2,        /* only queue it: the caller will call client_flush */
    CLIENT_OVERDRAFT = 4,     /* OP_OPTION_OVERDRAFT */
    CLIENT_SHORT_WAIT = 8,    /* router_command.limits_lock_wait */
    CLIENT_UNLIMITED = 16,    /* router_command.is_unlimited */
    CLIENT_FIRST_PRIVATE = 32 /* this bit and the higher ones belong to the library */
};

/* As skv_start. */
int client_start(struct skv_client *client, const struct skv_command *command, uint32_t manner,
                 skv_done_fn done, void *context);
/* Starts several commands, each in one shard. Those for one server leave in one message. It starts
 * them in order, as many as there is room for, and sets *started to that number before the first
 * can complete. Only the first one waits for room. After an error, none was started. `tags` is NULL,
 * or has a request tag or NULL for each command. */
int client_start_together(struct skv_client *client, const struct skv_command *commands,
                          const struct request_tag *const *tags, uint32_t count, uint32_t manner,
                          skv_done_fn done, void *const *contexts, atomic_uint *started) MUST_USE;
/* As client_start for the Redis gateway's SKV_TXN. A rate limit counts each of its writes, because
 * they are separate Redis commands. The key and value must stay valid until `done`. */
int client_start_group_txn(struct skv_client *client, const struct skv_command *command,
                           uint32_t manner, skv_done_fn done, void *context);
/* Sends the queued commands and requests for configs. May run callbacks on the calling thread. */
void client_flush(struct skv_client *client);

/* Runs any operation as its own blocking function does. Returns a code of shardkv.h. */
int client_run(struct skv_client *client, const struct skv_command *command,
               struct skv_result *result);
/* As skv_snapshot, but it returns SKV_TOO_LARGE if the values exceed `bytes_max`. */
int client_snapshot(struct skv_client *client, const struct skv_key *keys, size_t count,
                    uint32_t timeout_ms, struct skv_result *results, size_t bytes_max);

/* ---- writes with a request ID ----
 *
 * A session protects the retries of one client. A request ID also protects a retry that reaches
 * the cluster through another client, even while the first attempt is still running.
 * docs/internals/transactions.md describes the protocol. */

/* A longer timeout is reduced to this, so that an attempt cannot outlast another one's record. */
enum { REQUEST_ATTEMPT_MS_MAX = REQUEST_WINDOW_MS / 2 };

enum { REQUEST_TEXT_BYTES_MAX = 64 }; /* of an application's ID */

/* As client_start, for any write, including SKV_TXN across shards. `id` comes from request_id_of.
 * If it is all zeros, or the command is a read, this is client_start.
 *
 * For REQUEST_WINDOW_MS after the first execution, the same command with the same ID changes
 * nothing and completes with the first result. That includes failures that depend on the data,
 * such as a failed condition. SKV_INVALID with the version RESULT_ID_REUSED means that the shard
 * has seen the ID with a different command; this command was not executed. */
int client_start_once(struct skv_client *client, const struct skv_command *command,
                      struct request_id id, uint32_t manner, skv_done_fn done, void *context);

/* Asks for the result of an earlier client_start_once, and never executes the command. If it has no
 * result yet, this records SKV_VERSION_MISMATCH as its result, so no attempt can execute later.
 *
 * SKV_INVALID with the version RESULT_ID_REUSED means that the command has a result in a single shard,
 * which only a repetition of the command can read. Any other refusal means that nothing was learned. */
int client_start_fence(struct skv_client *client, const struct skv_command *command,
                       struct request_id id, skv_done_fn done, void *context);

/* ---- scans ---- */

/* As skv_scan_open, for the rows of one shard. Returns a code of shardkv.h. */
int client_scan_shard(struct skv_client *client, uint32_t shard,
                      const struct skv_scan_options *options, struct skv_scan **out, char *why,
                      size_t why_size);
/* Why the last skv_scan_next gave no row; 0: no answer has come. `text` gets a message, or "". */
int client_scan_error(struct skv_scan *scan, char *text, size_t text_size);
/* For a reader that never waits in skv_scan_next: it calls that again after `notify`, or at
 * client_scan_wake_ns. `notify` runs under the scan's lock, so it must not use the library. */
void client_scan_notify(struct skv_scan *scan, void (*notify)(void *context), void *context);
uint64_t client_scan_wake_ns(struct skv_scan *scan);

/* ---- unary calls to a group ---- */

/* gives a use of the group that serves a shard. ERR_UNAVAILABLE: there is none, or `shard_count` is
 * not that of the client's map or of an earlier one. */
int client_group_use(struct skv_client *client, uint32_t shard, uint32_t shard_count,
                     struct asked_group **out) MUST_USE;
uint64_t client_group_id(const struct asked_group *group);
/* Finds the group's leader and retries (controller/controller_client.h). Valid during the use. */
struct controller_client *client_group_calls(const struct asked_group *group);
/* takes the use. `error` and `route` (or NULL) are the group's answer about the shard, from which
 * the client corrects its routes. */
void client_group_release(struct skv_client *client, struct asked_group *group, uint32_t shard,
                          int error, const struct msg_route *route);

#endif
