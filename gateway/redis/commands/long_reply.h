/* Replies of any length. These functions yield, so `text` must stay valid while other fibers run.
 * With `is_line`, spaces replace its line breaks. */
#ifndef REDIS_COMMANDS_LONG_REPLY_H
#define REDIS_COMMANDS_LONG_REPLY_H

#include "gateway/redis/protocol/reply.h"

/* Writes `header`, `text` and CRLF. */
void long_reply_text(struct reply *reply, const char *header, struct bytes text, bool is_line);
void long_reply_bulk(struct reply *reply, struct bytes text, bool is_line);

#endif
