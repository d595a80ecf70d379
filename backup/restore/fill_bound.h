/* Keeps a delayed Kv.Fill from taking effect after a retry, or puts, have replaced it. */
#ifndef BACKUP_RESTORE_FILL_BOUND_H
#define BACKUP_RESTORE_FILL_BOUND_H

#include "client/client_internal.h"
#include "proto/messages/messages.h"

/* Sets request->version_below, by asking the shard, unless it is set already. It stays 0 with a server before 0.4.
 * Returns the error that the Fill would get, with the server's reply in *response. Blocks until `deadline_ns` at most. */
int fill_bound_set(const struct asked_group *group, struct msg_fill_request *request,
                   uint64_t deadline_ns, struct msg_fill_response *response) MUST_USE;

#endif
