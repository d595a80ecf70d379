/* Commands about replication, persistence and modules. The gateway appears as a standalone primary
 * whose writes are all on disk. */
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/commands/server/reference.h"
#include "gateway/redis/server/commands/groups.h"

static void run_role(struct call *call)
{
    reply_array(call->reply, 3);
    reply_text(call->reply, "master");
    reply_integer(call->reply, 0);
    reply_array(call->reply, 0);
}

/* Clients that detect the topology recognize a standalone server by this text. */
static void refuse_cluster_command(struct call *call)
{
    reply_error(call->reply, "ERR This instance has cluster support disabled");
}

static void run_replicaof(struct call *call)
{
    if (argument_is(call->argv[1], "no") && argument_is(call->argv[2], "one")) {
        reply_ok(call->reply);
    } else {
        reply_error(call->reply,
                    "ERR a gateway cannot be a replica; run 'shardkv-redis import --follow'");
    }
}

static void run_lastsave(struct call *call)
{
    reply_integer(call->reply, tx_now_ms(call->tx) / 1000);
}

/* After an OK, a backup script would copy an outdated file. */
static void refuse_save(struct call *call)
{
    reply_error(call->reply, "ERR a gateway writes no files, and every write is already on disk; "
                             "run 'shardctl backup' or 'shardkv-redis export'");
}

static void refuse_shutdown(struct call *call)
{
    reply_error(call->reply, "ERR clients cannot stop a gateway; send it SIGTERM");
}

static void list_modules(struct call *call)
{
    reply_array(call->reply, 0);
}

static void run_lolwut(struct call *call)
{
    reply_verbatim(call->reply,
                   bytes_of_string("shardkv " SHARDKV_VERSION
                                   ", compatible with Redis ver. " GATEWAY_REDIS_VERSION "\n"));
}

const struct command standalone_commands[] = {
    {"asking", refuse_cluster_command, .arity = 1},
    {"cluster", refuse_cluster_command, -2, .flags = COMMAND_NO_SCRIPT},
    {"readonly", refuse_cluster_command, .arity = 1},
    {"readwrite", refuse_cluster_command, .arity = 1},
    {"role", run_role, 1, COMMAND_NO_SCRIPT,
     .difference = "Always a primary, because no Redis server replicates a gateway."},
    {"replicaof", run_replicaof, 3, COMMAND_NO_SCRIPT, .difference = "Accepts only `NO ONE`."},
    {"slaveof", run_replicaof, 3, COMMAND_NO_SCRIPT, .difference = "Accepts only `NO ONE`."},
    {"lastsave", run_lastsave, 1,
     .difference = "Returns the current time, because acknowledged writes are on disk."},
    {"save", refuse_save, 1, .flags = COMMAND_NO_SCRIPT | COMMAND_NO_MULTI},
    {"bgsave", refuse_save, -1, .flags = COMMAND_NO_SCRIPT},
    {"bgrewriteaof", refuse_save, 1, .flags = COMMAND_NO_SCRIPT},
    {"shutdown", refuse_shutdown, -1, .flags = COMMAND_NO_SCRIPT | COMMAND_NO_MULTI},
    {"module", NULL, .arity = -2},
    {"module|help", call_list_subcommands, .arity = 2},
    {"module|list", list_modules, 2, .flags = COMMAND_NO_SCRIPT},
    {"lolwut", run_lolwut, .arity = -1},
    {0},
};
