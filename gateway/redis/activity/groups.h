/* This module's tables of commands, for server/command_table.c. Each ends with an empty entry. */
#ifndef REDIS_ACTIVITY_GROUPS_H
#define REDIS_ACTIVITY_GROUPS_H

#include "gateway/redis/commands/command.h"

extern const struct command slowlog_commands[];
extern const struct command monitor_commands[];
extern const struct command latency_commands[];

#endif
