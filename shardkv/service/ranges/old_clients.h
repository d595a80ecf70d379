/* Refuses ordered keys to clients before 0.4, with the code that each release reports most clearly.
 * 0.2 and 0.3 show the server's text only with DENIED, and blame the servers' version for UNSUPPORTED.
 * 0.1 takes DENIED for an I/O error and retries. Any thread. */
#ifndef SHARDKV_SERVICE_RANGES_OLD_CLIENTS_H
#define SHARDKV_SERVICE_RANGES_OLD_CLIENTS_H

#include "shardkv/service/redirect.h"

/* Whether a hash shard has refused the operation because of an ordered key. */
bool result_has_ordered_key(const struct op_result *result);
/* Replaces such results. `response` then borrows from the empty `results`. */
void old_client_explain_batch(const struct answered_batch *batch,
                              struct msg_batch_response *response, struct buf *results);
int old_client_scan_error(const struct msg_scan_request *request);

#endif
