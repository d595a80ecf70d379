/* Which commands may use the overdraft of a full quota or disk (storage/shortage.h). */
#ifndef REDIS_COMMANDS_REMOVALS_H
#define REDIS_COMMANDS_REMOVALS_H

#include "gateway/redis/commands/command.h"

/* Runs call->command. During a shortage, it also records whether the command adds data. */
void removals_run(struct call *call);

#endif
