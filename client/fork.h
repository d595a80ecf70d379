/* Clients in a forked child. An inherited client has no threads, its mutexes may be locked, and
 * its session belongs to the parent. So each public function checks for one before it locks
 * anything, and closing one does nothing. Any thread. */
#ifndef CLIENT_FORK_H
#define CLIENT_FORK_H

#include "client/shardkv.h"

#include <stdbool.h>

#define CLIENT_INHERITED_TEXT "the client was opened before fork(); open a new one in this process"

/* The number of forks between this process and the one that loaded the library. */
uint32_t client__fork_depth(void);
bool client__is_inherited(const struct skv_client *client);

typedef int (*client_open_fn)(const struct skv_options *options, const struct skv_login *login,
                              struct skv_client **out, char *why, size_t why_size);
/* Returns the result of `open`. If that blocks on a lock that the child has inherited (see
 * base/rpc/lifetime/handshakes.h), returns SKV_UNAVAILABLE a few seconds after the open timeout. */
int client__open_guarded(client_open_fn open, const struct skv_options *options,
                         const struct skv_login *login, struct skv_client **out, char *why,
                         size_t why_size);

#endif
