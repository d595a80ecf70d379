#ifndef REDIS_COMMANDS_MISSES_H
#define REDIS_COMMANDS_MISSES_H

#include "gateway/redis/commands/command.h"

/* After a read-only command: reports `keymiss` for the missing keys among its arguments. `reply_at` is
 * the offset of its reply. */
void notify_misses(struct call *call, size_t reply_at);

#endif
