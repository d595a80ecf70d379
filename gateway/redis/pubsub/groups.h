/* This module's tables of commands, for server/command_table.c. Each ends with an empty entry. */
#ifndef REDIS_PUBSUB_GROUPS_H
#define REDIS_PUBSUB_GROUPS_H

#include "gateway/redis/commands/command.h"

extern const struct command subscribe_commands[];
extern const struct command publish_commands[];

#endif
