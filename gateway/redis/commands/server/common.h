/* Text buffers for the commands that describe the server. */
#ifndef REDIS_COMMANDS_SERVER_COMMON_H
#define REDIS_COMMANDS_SERVER_COMMON_H

#include "gateway/redis/commands/command.h"

/* An empty buffer that is freed even if the transaction aborts. */
struct buf *call_text_buffer(struct call *call);
/* Replies with its contents as a verbatim string, and empties it. */
void call_reply_text_buffer(struct call *call, struct buf *text);
/* A copy of an argument, in scratch memory. */
struct bytes call_lowercase(struct call *call, size_t index);

#endif
