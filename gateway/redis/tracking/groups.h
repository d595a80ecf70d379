/* This module's tables of commands, for server/command_table.c. Each ends with an empty entry. */
#ifndef REDIS_TRACKING_GROUPS_H
#define REDIS_TRACKING_GROUPS_H

#include "gateway/redis/commands/command.h"

extern const struct command tracking_commands[];

#endif
