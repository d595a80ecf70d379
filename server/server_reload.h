/* SIGHUP: the flags, the environment and the config file are read once more. Called by server_main.c alone. */
#ifndef RAFT_NODE_SERVER_RELOAD_H
#define RAFT_NODE_SERVER_RELOAD_H

#include "server/server_main.h"

/* The log's level is taken from them; for every other setting that is not as it was, a line in the log says that it
 * holds after the next start. When they are wrong, one says what is, and nothing changes. `rows`: the whole table,
 * whose values are in use and stay. Main thread. */
void server_reload(const struct server *server, const struct flag *rows, size_t count);

#endif
