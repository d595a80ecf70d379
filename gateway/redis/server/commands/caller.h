/* The connection that has sent a command. */
#ifndef REDIS_SERVER_COMMANDS_CALLER_H
#define REDIS_SERVER_COMMANDS_CALLER_H

#include "gateway/redis/commands/command.h"
#include "gateway/redis/server/connection.h"

/* The caller's connection. If that has closed, it replies with an error and returns NULL. */
struct redis_connection *call_connection(struct call *call);
/* Sets one of a connection's labels; an empty value removes it. False: it has replied with an error
 * about `subject`. */
bool call_set_label(struct call *call, char **label, struct bytes value, const char *subject);

#endif
