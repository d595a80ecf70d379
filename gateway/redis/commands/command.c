#include "gateway/redis/commands/command.h"

#include "base/assert.h"
#include "base/containers/hash_table.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/misses.h"
#include "gateway/redis/commands/removals.h"
#include "gateway/redis/commands/session.h"
#include "gateway/redis/storage/import_mark.h"

#include <ctype.h>
#include <stdio.h>

enum { NAME_BYTES_MAX = 64, QUOTED_BYTES_MAX = 128 };

struct indexed_command {
    const struct command *command;
    bool has_subcommands;
};

static const struct command_group *registered_groups;
static struct hash_table commands;

static uint64_t hash_name(struct bytes name)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < name.size && i < NAME_BYTES_MAX; i++) {
        hash = hash * 33 + (name.data[i] | 0x20U);
    }
    return hash;
}

static bool has_name(const void *item, const void *name)
{
    return argument_is(*(const struct bytes *)name,
                       ((const struct indexed_command *)item)->command->name);
}

void commands_register(const struct command_group *groups)
{
    ASSERT(registered_groups == NULL);
    registered_groups = groups;
    for (const struct command_group *group = groups; group->title != NULL; group++) {
        for (const struct command *command = group->commands; command->name != NULL; command++) {
            struct indexed_command indexed = {.command = command};
            hash_table_add(&commands, hash_name(bytes_of_string(command->name)),
                           mem_dup(&indexed, sizeof(indexed)));
        }
    }
    for (size_t i = 0; i < hash_table_count(&commands); i++) {
        const char *name = ((struct indexed_command *)hash_table_at(&commands, i))->command->name;
        struct bytes word = bytes_of(name, strcspn(name, "|"));
        struct indexed_command *parent =
            hash_table_find(&commands, hash_name(word), has_name, &word);
        ASSERT(parent != NULL);
        parent->has_subcommands |= name[word.size] == '|';
    }
}

const struct command_group *command_groups(void)
{
    ASSERT(registered_groups != NULL);
    return registered_groups;
}

static const struct indexed_command *find(struct bytes name)
{
    ASSERT(registered_groups != NULL);
    return hash_table_find(&commands, hash_name(name), has_name, &name);
}

const struct command *command_find(struct bytes name)
{
    const struct indexed_command *found = find(name);
    return found != NULL ? found->command : NULL;
}

static void reply_unknown(struct reply *reply, size_t argc, const struct bytes *argv)
{
    char quoted[QUOTED_BYTES_MAX + 8] = "";
    size_t size = 0;
    for (size_t i = 1; i < argc && size < QUOTED_BYTES_MAX; i++) {
        size_t shown =
            argv[i].size < QUOTED_BYTES_MAX - size ? argv[i].size : QUOTED_BYTES_MAX - size;
        size += (size_t)snprintf(quoted + size, sizeof(quoted) - size, "'%.*s' ", (int)shown,
                                 (const char *)argv[i].data);
    }
    reply_error(reply, "ERR unknown command '%.*s', with args beginning with: %s",
                ARGUMENT_TEXT(argv[0]), quoted);
}

static const struct command *find_subcommand(const struct bytes *argv, struct reply *errors)
{
    char name[2 * NAME_BYTES_MAX];
    size_t size = argv[0].size;
    const struct command *command = NULL;
    for (size_t i = 0; i < size; i++) {
        name[i] = (char)toupper(argv[0].data[i]);
    }
    if (argv[1].size > 0 && argv[1].size < NAME_BYTES_MAX) {
        name[size] = '|';
        memcpy(name + size + 1, argv[1].data, argv[1].size);
        command = command_find(bytes_of(name, size + 1 + argv[1].size));
    }
    if (command == NULL && errors != NULL) {
        reply_error(errors, "ERR unknown subcommand '%.*s'. Try %.*s HELP.", ARGUMENT_TEXT(argv[1]),
                    (int)size, name);
    }
    return command;
}

enum command_lookup command_lookup(size_t argc, const struct bytes *argv, struct reply *errors,
                                   const struct command **out)
{
    const struct indexed_command *found = find(argv[0]);
    *out = NULL;
    if (found == NULL || strchr(found->command->name, '|') != NULL) {
        if (errors != NULL) {
            reply_unknown(errors, argc, argv);
        }
        return COMMAND_UNKNOWN;
    }
    const struct command *command =
        found->has_subcommands && argc > 1 ? find_subcommand(argv, errors) : found->command;
    if (command == NULL) {
        return COMMAND_UNKNOWN;
    }
    *out = command;
    if (command->run == NULL ||
        (command->arity > 0 ? argc != (size_t)command->arity : argc < (size_t)-command->arity)) {
        if (errors != NULL) {
            call_wrong_arity(&(struct call){.command = command, .reply = errors});
        }
        return COMMAND_WRONG_ARITY;
    }
    return COMMAND_FOUND;
}

void command_visit_keys(const struct command *command, size_t argc, const struct bytes *argv,
                        void (*visit)(void *context, struct bytes key), void *context)
{
    struct key_spec spec =
        command->find_keys != NULL ? command->find_keys(argc, argv) : command->keys;
    int64_t end = (int64_t)argc;
    int64_t last = spec.last < 0 ? end + spec.last : spec.last;
    for (int64_t i = spec.first; i > 0 && i <= last && i<end; i += spec.step> 0 ? spec.step : 1) {
        visit(context, argv[i]);
    }
    int64_t count = 0;
    if (spec.count_at > 0 && spec.count_at < end && text_to_integer(argv[spec.count_at], &count) &&
        count < end - spec.count_at) {
        for (int64_t i = 1; i <= count; i++) {
            visit(context, argv[spec.count_at + i]);
        }
    }
}

static void prefetch_key(void *context, struct bytes key)
{
    const struct call *call = context;
    tx_prefetch(call->tx, call->db, key);
}

void command_prefetch(struct call *call)
{
    const struct command *command = call->command;
    if (command->is_blind == NULL || !command->is_blind(call->argc, call->argv)) {
        command_visit_keys(command, call->argc, call->argv, prefetch_key, call);
    }
}

void command_run(struct call *call)
{
    fiber_work(FIBER_ITEM_WORK);
    if ((call->command->flags & COMMAND_WRITE) != 0) {
        tx_require_writable(call->tx, call->db);
    }
    size_t mark = tx_scratch_mark(call->tx);
    if (call->argc > 2) { /* otherwise it has at most one key */
        command_prefetch(call);
    }
    size_t reply_at = call->reply->buf.size;
    if (call->session != NULL) {
        call->session->dispatcher->execute(call);
    } else {
        removals_run(call);
    }
    notify_misses(call, reply_at);
    tx_scratch_release(call->tx, mark);
}
