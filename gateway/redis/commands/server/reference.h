/* Generates docs/reference/redis-commands.md from the command table. */
#ifndef REDIS_COMMANDS_SERVER_REFERENCE_H
#define REDIS_COMMANDS_SERVER_REFERENCE_H

#include <stdbool.h>
#include <stdio.h>

#define GATEWAY_REDIS_VERSION "7.0.15" /* the release whose behavior the gateway follows */

void reference_print(FILE *out);
/* Whether the page names this command, such as "SWAPDB", as unsupported. */
bool reference_is_unsupported(const char *title);

#endif
