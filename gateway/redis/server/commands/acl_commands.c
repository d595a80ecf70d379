/* The ACL commands that change no user. Users belong to the cluster, and shardctl manages them. */
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/server/commands/caller.h"
#include "gateway/redis/server/commands/groups.h"

#include <openssl/rand.h>

enum { PASSWORD_BITS_DEFAULT = 256, PASSWORD_BITS_MAX = 4096 };

static void run_whoami(struct call *call)
{
    const struct redis_connection *connection = call_connection(call);
    if (connection != NULL) {
        reply_text(call->reply, login_user(connection->login));
    }
}

static void run_users(struct call *call)
{
    reply_array(call->reply, 1);
    run_whoami(call);
}

static void run_genpass(struct call *call)
{
    int64_t bits = PASSWORD_BITS_DEFAULT;
    uint8_t digits[PASSWORD_BITS_MAX / 4];
    if (call->argc > 3) {
        call_wrong_arity(call);
        return;
    }
    if (call->argc == 3 && !call_integer_between(call, 2, 1, PASSWORD_BITS_MAX, NULL, &bits)) {
        return;
    }
    size_t count = (size_t)(bits + 3) / 4;
    if (RAND_bytes(digits, (int)count) != 1) {
        tx_abort(call->tx, "ERR the system has no random numbers");
    }
    for (size_t i = 0; i < count; i++) {
        digits[i] = (uint8_t) "0123456789abcdef"[digits[i] % 16];
    }
    reply_bulk(call->reply, bytes_of(digits, count));
}

const struct command acl_commands[] = {
    {"acl", NULL, .arity = -2},
    {"acl|help", call_list_subcommands, .arity = 2},
    {"acl|whoami", run_whoami, 2, .flags = COMMAND_NO_SCRIPT},
    {"acl|genpass", run_genpass, -2, .flags = COMMAND_NO_SCRIPT},
    {"acl|users", run_users, 2, COMMAND_NO_SCRIPT, .difference = "Lists only the caller."},
    {0},
};
