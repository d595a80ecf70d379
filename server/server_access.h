/* Keeps a running server's access rules current: exchanges them within the group, stores them, and
 * closes the streams of callers that have lost access. */
#ifndef SERVER_SERVER_ACCESS_H
#define SERVER_SERVER_ACCESS_H

#include "server/server_main.h"

/* Called a few times a second on a thread of its own, if the server has TLS or started without
 * confirmed rules. `changed`: the rules changed or a credential expired. */
typedef void (*server_access_fn)(void *context, bool changed);

/* server_main_run, with that work around it. */
enum server_exit server_access_run(struct server *server, struct node *node, server_access_fn tick,
                                   void *context) MUST_USE;

#endif
