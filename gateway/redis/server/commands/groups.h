/* This module's tables of commands, for server/command_table.c. Each ends with an empty entry. */
#ifndef REDIS_SERVER_COMMANDS_GROUPS_H
#define REDIS_SERVER_COMMANDS_GROUPS_H

#include "gateway/redis/commands/command.h"

extern const struct command acl_commands[];
extern const struct command connection_commands[];
extern const struct command client_commands[];
extern const struct command info_commands[];
extern const struct command config_commands[];
extern const struct command standalone_commands[];
extern const struct command memory_commands[];
extern const struct command sync_commands[];

#endif
