/* A stream's head does not show what a consumer group has left to read. So XREADGROUP tells the
 * dispatcher which blocked clients compete, and how many of them to wake (wait_lines.c). */
#ifndef REDIS_DISPATCH_CONSUMER_LINES_H
#define REDIS_DISPATCH_CONSUMER_LINES_H

#include "gateway/redis/commands/command.h"

/* After call_block. The deletion of a key then also wakes the client. */
void call_wait_in_group(struct call *call, struct bytes group);
/* If the client was blocked: about this many of those behind it would also get a reply. */
void call_wake_successors(struct call *call, uint64_t count);

#endif
