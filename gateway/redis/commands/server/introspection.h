/* The command table as a sorted list, for COMMAND and the reference page. */
#ifndef REDIS_COMMANDS_SERVER_INTROSPECTION_H
#define REDIS_COMMANDS_SERVER_INTROSPECTION_H

#include "gateway/redis/commands/command.h"

enum { COMMAND_TITLE_BYTES = 64 };

struct catalog_entry {
    const struct command *command;
    const char *group;
    char title[COMMAND_TITLE_BYTES]; /* "CLIENT ID" */
    size_t subcommand_count;         /* they follow this entry */
};

/* Sorted by title, up to an entry without a command. It omits the commands that are in the table only to explain that they are unsupported. */
const struct catalog_entry *command_catalog(void);
/* Implements a HELP subcommand. */
void call_list_subcommands(struct call *call);

#endif
