/* The commands of all modules. */
#ifndef REDIS_SERVER_COMMAND_TABLE_H
#define REDIS_SERVER_COMMAND_TABLE_H

#include "gateway/redis/commands/command.h"

extern const struct command_group redis_command_groups[]; /* for commands_register */

#endif
