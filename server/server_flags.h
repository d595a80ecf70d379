/* The flags that all servers have. server_flags.c also implements server_main_parse and the
 * server_peers functions of server_main.h. The server's main thread calls all of them. */
#ifndef SERVER_SERVER_FLAGS_H
#define SERVER_SERVER_FLAGS_H

#include "server/server_main.h"

/* Gives `node` the values that can change while it runs, now and at each reload. */
void server_flags_apply(struct server *server, struct node *node);
/* Reads the settings again; see server_reload.h. */
void server_flags_reload(struct server *server);

#endif
