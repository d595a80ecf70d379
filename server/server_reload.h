/* SIGHUP: the flags, the environment and the config file are read once more. Main thread only. */
#ifndef RAFT_NODE_SERVER_RELOAD_H
#define RAFT_NODE_SERVER_RELOAD_H

#include "server/server_main.h"

/* Makes a flag reloadable. Its context must stay valid until the server has stopped. */
void server_reload_add(struct server *server, struct server_live_flag flag);

/* Applies the log level and the live flags; those that are no longer given return to their defaults.
 * Logs every other changed setting as needing a restart. If the settings do not parse, it logs why and
 * changes nothing. `rows` is the whole flag table; only the values of live flags are written. */
void server_reload(const struct server *server, const struct flag *rows, size_t count);

#endif
