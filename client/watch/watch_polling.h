/* Watches for a caller that must never wait for the network, such as a server. */
#ifndef CLIENT_WATCH_POLLING_H
#define CLIENT_WATCH_POLLING_H

#include "client/shardkv.h"

#include <stdbool.h>

/* As skv_watch_open, but returns at once. Unless it resumes from a token, the watch has no position
 * until watch_connection_state has returned SKV_OK. */
int watch_start(struct skv_client *client, const struct skv_watch_options *given,
                struct skv_watch **out, char *why, size_t why_size);
/* SKV_OK: every shard's leader has accepted the watch. SKV_UNAVAILABLE: not yet. Any other code is
 * a leader's refusal, with `why`. */
int watch_connection_state(struct skv_watch *watch, char *why, size_t why_size);
/* Also calls `ready` when the watch gets its position, or is denied. Either may have happened
 * already, so check watch_connection_state afterwards. */
void watch_report_opening(struct skv_watch *watch);
/* For an open watch of one key: the changes that it has yet to return have higher versions. */
uint64_t watch_position(struct skv_watch *watch);
/* Whether a transaction made the change that skv_watch_next has just returned. */
bool watch_change_is_transactional(const struct skv_watch *watch);
/* That transaction, as msg_key_change.txn. */
uint64_t watch_change_txn(const struct skv_watch *watch);
/* The key and value bytes of the next change. 0: none has arrived, or it is SKV_CHANGE_LOST. */
size_t watch_next_bytes(struct skv_watch *watch);

#endif
