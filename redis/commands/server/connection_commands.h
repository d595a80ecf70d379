/* What the commands about connections share. */
#ifndef REDIS_COMMANDS_SERVER_CONNECTION_COMMANDS_H
#define REDIS_COMMANDS_SERVER_CONNECTION_COMMANDS_H

#include "redis/commands/command.h"
#include "redis/server/connection.h"

/* The caller's connection. If that has closed, it replies with an error and returns NULL. */
struct redis_connection *call_connection(struct call *call);
/* Sets one of a connection's labels; an empty value removes it. False: it has replied with an error
 * about `subject`. */
bool call_set_label(struct call *call, char **label, struct bytes value, const char *subject);

#endif
