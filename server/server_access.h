/* Keeps a running server's access rules current: exchanges them within the group, stores them, and
 * closes the streams of callers that have lost access. */
#ifndef SERVER_SERVER_ACCESS_H
#define SERVER_SERVER_ACCESS_H

#include "server/server_main.h"

/* Before the node starts. An error was reported. */
enum server_exit server_access_start(struct server *server, struct node *node) MUST_USE;
/* Also after a failed start. It stops the node, which calls into this module. */
void server_access_stop(struct server *server);

#endif
