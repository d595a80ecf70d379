/* Writes with a request ID: exactly-once across clients, for servers that forward calls.
 *
 * A session protects the retries of one client. A request ID also protects a retry that reaches
 * the cluster through another client, even while the first attempt is still running.
 * docs/internals/transactions.md describes the protocol. Internal to the project. Thread: any. */
#ifndef CLIENT_REQUEST_ID_H
#define CLIENT_REQUEST_ID_H

#include "base/bytes.h"
#include "client/shardkv.h"
#include "proto/request/request_id.h"

/* A longer timeout is reduced to this, so that an attempt cannot outlast another one's record. */
enum { REQUEST_ATTEMPT_MS_MAX = REQUEST_WINDOW_MS / 2 };

enum { REQUEST_TEXT_BYTES_MAX = 64 }; /* of an application's ID */

/* Like client__start, for any write, including SKV_TXN across shards. `id` comes from
 * request_id_of. If it is all zeros, or the command is a read, this is client__start.
 *
 * For REQUEST_WINDOW_MS after the first execution, the same command with the same ID changes
 * nothing and completes with the first result. That includes failures that depend on the data,
 * such as a failed condition. SKV_INVALID with the version RESULT_ID_REUSED means that the shard
 * has seen the ID with a different command; this command was not executed. */
int client__start_once(struct skv_client *client, const struct skv_command *command,
                       struct request_id id, uint32_t manner, skv_done_fn done, void *context);

/* The same for client__run. */
int client__run_once(struct skv_client *client, const struct skv_command *command,
                     struct request_id id, struct skv_result *result);

/* Asks for the result of an earlier client__start_once, and never executes the command. If it has no
 * result yet, this records SKV_VERSION_MISMATCH as its result, so no attempt can execute later.
 *
 * SKV_INVALID with the version RESULT_ID_REUSED means that the command has a result in a single shard,
 * which only a repetition of the command can read. Any other refusal means that nothing was learned. */
int client__start_fence(struct skv_client *client, const struct skv_command *command,
                        struct request_id id, skv_done_fn done, void *context);

#endif
