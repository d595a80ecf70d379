/* Generates docs/reference/redis-commands.md from the command table. */
#ifndef REDIS_COMMANDS_SERVER_REFERENCE_H
#define REDIS_COMMANDS_SERVER_REFERENCE_H

#include <stdio.h>

void reference_print(FILE *out);

#endif
