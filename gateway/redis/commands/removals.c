#include "gateway/redis/commands/removals.h"

#include "gateway/redis/storage/shortage.h"

#include <stdio.h>
#include <string.h>

/* The writes that Redis allows at maxmemory, and the moves with which workers take a job. */
static const char REMOVALS[] =
    " del unlink getdel getex flushall flushdb move rename renamenx swapdb"
    " expire expireat persist pexpire pexpireat hdel smove spop srem xdel xtrim"
    " lpop rpop lmpop blpop brpop blmpop lrem ltrim lmove blmove rpoplpush brpoplpush"
    " hexpire hexpireat hpersist hpexpire hpexpireat hgetdel hgetex"
    " xreadgroup xack xclaim xautoclaim xgroup|delconsumer xgroup|destroy xgroup|setid"
    " function|delete function|flush"
    " zrem zremrangebylex zremrangebyrank zremrangebyscore"
    " zmpop zpopmax zpopmin bzmpop bzpopmax bzpopmin ";

static bool is_removal(const struct command *command)
{
    char word[64];
    (void)snprintf(word, sizeof(word), " %s ", command->name);
    return strstr(REMOVALS, word) != NULL;
}

void removals_run(struct call *call)
{
    const struct command *command = call->command;
    struct shortage *shortage = tx_shortage(call->tx);
    if (shortage == NULL) {
        command->run(call);
        return;
    }
    /* As in Redis, a script's first write decides for the whole script. Unlike there, a removal
     * that finds nothing does not count, or every script that starts with one could add data. */
    bool decides = (command->flags & COMMAND_WRITE) != 0 && !shortage->script_has_written;
    size_t changed_count = tx_changed_count(call->tx);
    shortage->adds_data |= decides && !is_removal(command);
    bool is_script =
        strncmp(command->name, "eval", 4) == 0 || strncmp(command->name, "fcall", 5) == 0;
    shortage->in_script |= is_script;
    command->run(call);
    if (is_script) {
        *shortage = (struct shortage){.adds_data = shortage->adds_data};
    } else if (decides && shortage->in_script) {
        shortage->script_has_written = tx_changed_count(call->tx) > changed_count;
    }
}
