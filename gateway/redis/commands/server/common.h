/* What the commands about connections and the server share. */
#ifndef REDIS_COMMANDS_SERVER_COMMON_H
#define REDIS_COMMANDS_SERVER_COMMON_H

#include "gateway/redis/commands/command.h"
#include "gateway/redis/server/connection.h"

/* The caller's connection. If that has closed, it replies with an error and returns NULL. */
struct redis_connection *call_connection(struct call *call);
/* Sets one of a connection's labels; an empty value removes it. False: it has replied with an error
 * about `subject`. */
bool call_set_label(struct call *call, char **label, struct bytes value, const char *subject);

/* An empty buffer that is freed even if the transaction aborts. */
struct buf *call_text_buffer(struct call *call);
/* Replies with its contents as a verbatim string, and empties it. */
void call_reply_text_buffer(struct call *call, struct buf *text);
/* A copy of an argument, in scratch memory. */
struct bytes call_lowercase(struct call *call, size_t index);

#endif
