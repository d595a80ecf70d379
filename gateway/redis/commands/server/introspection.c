/* COMMAND, which describes the command table to clients. */
#include "gateway/redis/commands/server/introspection.h"

#include "base/assert.h"
#include "base/containers/array.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/commands/server/common.h"
#include "gateway/redis/commands/server/reference.h"

#include <ctype.h>

static int compare_titles(const void *a, const void *b)
{
    return strcmp(((const struct catalog_entry *)a)->title,
                  ((const struct catalog_entry *)b)->title);
}

static struct catalog_entry entry_of(const struct command *command, const char *group)
{
    struct catalog_entry entry = {.command = command, .group = group};
    ASSERT(strlen(command->name) < sizeof(entry.title));
    for (size_t i = 0; command->name[i] != '\0'; i++) {
        entry.title[i] = (char)(command->name[i] == '|' ? ' ' : toupper(command->name[i]));
    }
    return entry;
}

const struct catalog_entry *command_catalog(void)
{
    static ARRAY(struct catalog_entry) entries;
    if (entries.count > 0) {
        return entries.items;
    }
    for (const struct command_group *group = command_groups(); group->title != NULL; group++) {
        for (const struct command *command = group->commands; command->name != NULL; command++) {
            struct catalog_entry entry = entry_of(command, group->title);
            if (!reference_is_unsupported(entry.title)) {
                ARRAY_PUSH(&entries, entry);
            }
        }
    }
    size_t count = entries.count;
    ARRAY_PUSH(&entries, (struct catalog_entry){0});
    qsort(entries.items, count, sizeof(entries.items[0]), compare_titles);
    for (size_t i = 0, parent = 0; i < count; i++) {
        if (strchr(entries.items[i].title, ' ') != NULL) {
            entries.items[parent].subcommand_count++;
        } else {
            parent = i;
        }
    }
    return entries.items;
}

static const struct catalog_entry *find_entry(struct bytes name)
{
    for (const struct catalog_entry *entry = command_catalog(); entry->command != NULL; entry++) {
        if (argument_is(name, entry->command->name)) {
            return entry;
        }
    }
    return NULL;
}

static const struct catalog_entry *next_command(const struct catalog_entry *entry)
{
    return entry + 1 + entry->subcommand_count;
}

static size_t count_commands(void)
{
    size_t count = 0;
    for (const struct catalog_entry *at = command_catalog(); at->command != NULL;
         at = next_command(at)) {
        count++;
    }
    return count;
}

void call_list_subcommands(struct call *call)
{
    const struct catalog_entry *parent = find_entry(call->argv[0]);
    ASSERT(parent != NULL);
    reply_array(call->reply, 1 + parent->subcommand_count);
    reply_status(call->reply, "shardkv-redis supports these subcommands:");
    for (size_t i = 1; i <= parent->subcommand_count; i++) {
        reply_status(call->reply, parent[i].title);
    }
}

/* ---- ACL categories ---- */

static const struct category {
    const char *name;
    uint32_t flag;
    const char *group; /* the start of its title */
} categories[] = {
    {"@keyspace", .group = "Keys"},
    {"@read", .flag = COMMAND_READONLY},
    {"@write", .flag = COMMAND_WRITE},
    {"@set", .group = "Sets"},
    {"@sortedset", .group = "Sorted"},
    {"@list", .group = "Lists"},
    {"@hash", .group = "Hashes"},
    {"@string", .group = "Strings"},
    {"@bitmap", .group = "Bitmaps"},
    {"@hyperloglog", .group = "HyperLogLog"},
    {"@geo", .group = "Geo"},
    {"@stream", .group = "Streams"},
    {"@pubsub", .group = "Pub/sub"},
    {"@blocking", .flag = COMMAND_BLOCKING},
    {"@connection", .group = "Connection"},
    {"@transaction", .group = "Transactions"},
    {"@scripting", .group = "Scripts"},
};
enum { CATEGORY_COUNT = sizeof(categories) / sizeof(categories[0]) };

static bool is_in(const struct catalog_entry *entry, const struct category *category)
{
    return category->group != NULL
               ? strncmp(entry->group, category->group, strlen(category->group)) == 0
               : (entry->command->flags & category->flag) != 0;
}

static const struct category *find_category(struct bytes name)
{
    for (size_t i = 0; i < CATEGORY_COUNT; i++) {
        if (argument_is(name, categories[i].name + 1)) {
            return &categories[i];
        }
    }
    return NULL;
}

static void reply_categories(struct reply *reply, const struct catalog_entry *entry)
{
    size_t count = 0;
    for (size_t i = 0; i < CATEGORY_COUNT; i++) {
        count += is_in(entry, &categories[i]);
    }
    reply_set(reply, count);
    for (size_t i = 0; i < CATEGORY_COUNT; i++) {
        if (is_in(entry, &categories[i])) {
            reply_status(reply, categories[i].name);
        }
    }
}

/* ---- COMMAND INFO ---- */

static bool has_movable_keys(const struct command *command)
{
    return command->find_keys != NULL || command->keys.count_at != 0;
}

static void reply_flags(struct reply *reply, const struct catalog_entry *entry)
{
    const struct command *command = entry->command;
    static const struct {
        uint32_t flag;
        const char *name;
    } names[] = {
        {COMMAND_WRITE, "write"},        {COMMAND_READONLY, "readonly"},
        {COMMAND_NO_SCRIPT, "noscript"}, {COMMAND_BLOCKING, "blocking"},
        {COMMAND_NO_AUTH, "no_auth"},    {COMMAND_NO_MULTI, "no_multi"},
    };
    enum { NAME_COUNT = sizeof(names) / sizeof(names[0]) };
    const char *flags[NAME_COUNT + 2];
    size_t count = 0;
    for (size_t i = 0; i < NAME_COUNT; i++) {
        if ((command->flags & names[i].flag) != 0) {
            flags[count++] = names[i].name;
        }
    }
    if (is_in(entry, find_category(bytes_of_string("pubsub")))) {
        flags[count++] = "pubsub";
    }
    if (has_movable_keys(command)) {
        flags[count++] = "movablekeys";
    }
    reply_set(reply, count);
    for (size_t i = 0; i < count; i++) {
        reply_status(reply, flags[i]);
    }
}

static void reply_info(struct reply *reply, const struct catalog_entry *parent)
{
    /* The subcommands are the last element, so the catalog's order is also that of the reply. */
    for (const struct catalog_entry *entry = parent; entry < next_command(parent); entry++) {
        const struct command *command = entry->command;
        reply_array(reply, 10);
        reply_text(reply, command->name);
        reply_integer(reply, command->arity);
        reply_flags(reply, entry);
        reply_integer(reply, command->keys.first);
        reply_integer(reply, command->keys.last);
        reply_integer(reply, command->keys.step);
        reply_categories(reply, entry);
        reply_set(reply, 0); /* tips */
        reply_set(reply, 0); /* key specifications */
        reply_array(reply, entry->subcommand_count);
    }
}

static void run_info(struct call *call)
{
    if (call->argc <= 2) {
        reply_array(call->reply, count_commands());
        for (const struct catalog_entry *at = command_catalog(); at->command != NULL;
             at = next_command(at)) {
            reply_info(call->reply, at);
        }
        return;
    }
    reply_array(call->reply, call->argc - 2);
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        const struct catalog_entry *entry = find_entry(call->argv[i]);
        if (entry != NULL) {
            reply_info(call->reply, entry);
        } else {
            reply_null(call->reply);
        }
    }
}

/* ---- COMMAND DOCS ---- */

static void reply_docs(struct reply *reply, const struct catalog_entry *parent)
{
    for (const struct catalog_entry *entry = parent; entry < next_command(parent); entry++) {
        const char *difference = entry->command->difference;
        reply_text(reply, entry->command->name);
        reply_map(reply, entry->subcommand_count > 0 ? 3 : 2);
        reply_text(reply, "summary");
        reply_text(reply, difference != NULL ? difference : "As in Redis.");
        reply_text(reply, "group");
        reply_text(reply, entry->group);
        if (entry->subcommand_count > 0) {
            reply_text(reply, "subcommands");
            reply_map(reply, entry->subcommand_count);
        }
    }
}

static void run_docs(struct call *call)
{
    if (call->argc == 2) {
        reply_map(call->reply, count_commands());
        for (const struct catalog_entry *at = command_catalog(); at->command != NULL;
             at = next_command(at)) {
            reply_docs(call->reply, at);
        }
        return;
    }
    size_t count = 0;
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        count += find_entry(call->argv[i]) != NULL;
    }
    reply_map(call->reply, count);
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        const struct catalog_entry *entry = find_entry(call->argv[i]);
        if (entry != NULL) {
            reply_docs(call->reply, entry);
        }
    }
}

/* ---- the other subcommands ---- */

static void run_count(struct call *call)
{
    reply_integer(call->reply, (int64_t)count_commands());
}

static void count_name(void *count, struct bytes name)
{
    (void)name;
    (*(size_t *)count)++;
}

static void reply_name(void *reply, struct bytes name)
{
    reply_bulk(reply, name);
}

static void visit_names(struct bytes pattern, const struct category *category,
                        void (*visit)(void *context, struct bytes name), void *context)
{
    for (const struct catalog_entry *entry = command_catalog(); entry->command != NULL; entry++) {
        struct bytes name = bytes_of_string(entry->command->name);
        if (pattern_matches(pattern, name) && (category == NULL || is_in(entry, category))) {
            visit(context, name);
        }
    }
}

/* `category` may be NULL. */
static void reply_names(struct reply *reply, struct bytes pattern, const struct category *category)
{
    size_t count = 0;
    visit_names(pattern, category, count_name, &count);
    reply_array(reply, count);
    visit_names(pattern, category, reply_name, reply);
}

static void run_categories(struct call *call)
{
    if (call->argc == 2) {
        reply_array(call->reply, CATEGORY_COUNT);
        for (size_t i = 0; i < CATEGORY_COUNT; i++) {
            reply_text(call->reply, categories[i].name + 1);
        }
    } else if (call->argc > 3) {
        call_wrong_arity(call);
    } else if (find_category(call->argv[2]) == NULL) {
        reply_error(call->reply, "ERR Unknown category '%.*s'", ARGUMENT_TEXT(call->argv[2]));
    } else {
        reply_names(call->reply, bytes_of_string("*"), find_category(call->argv[2]));
    }
}

static void run_list(struct call *call)
{
    const struct category *category = NULL;
    struct bytes pattern = bytes_of_string("*");
    bool filtered = call->argc == 5 && argument_is(call->argv[2], "filterby");
    if (filtered && argument_is(call->argv[3], "pattern")) {
        pattern = call_lowercase(call, 4);
    } else if (filtered &&
               (argument_is(call->argv[3], "module") || argument_is(call->argv[3], "aclcat"))) {
        category = argument_is(call->argv[3], "aclcat") ? find_category(call->argv[4]) : NULL;
        pattern = category != NULL ? pattern : bytes_of_string("");
    } else if (call->argc != 2) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    reply_names(call->reply, pattern, category);
}

static void run_getkeys(struct call *call)
{
    size_t argc = call->argc - 2;
    const struct bytes *argv = call->argv + 2;
    const struct command *command = NULL;
    enum command_lookup lookup = command_lookup(argc, argv, NULL, &command);
    if (lookup != COMMAND_FOUND) {
        reply_error(call->reply, lookup == COMMAND_UNKNOWN
                                     ? "ERR Invalid command specified"
                                     : "ERR Invalid number of arguments specified for command");
        return;
    }
    if (command->keys.first == 0 && !has_movable_keys(command)) {
        reply_error(call->reply, "ERR The command has no key arguments");
        return;
    }
    size_t count = 0;
    command_visit_keys(command, argc, argv, count_name, &count);
    if (count == 0 && strncmp(command->name, "eval", 4) != 0 &&
        strncmp(command->name, "fcall", 5) != 0) {
        reply_error(call->reply, "ERR Invalid arguments specified for command");
        return;
    }
    reply_array(call->reply, count);
    command_visit_keys(command, argc, argv, reply_name, call->reply);
}

const struct command introspection_commands[] = {
    {"acl|cat", run_categories, -2, .flags = COMMAND_NO_SCRIPT},
    {"command", run_info, .arity = -1},
    {"command|count", run_count, .arity = 2},
    {"command|docs", run_docs, -2,
     .difference = "Has only the group, and the differences from Redis as the summary."},
    {"command|getkeys", run_getkeys, .arity = -4},
    {"command|help", call_list_subcommands, .arity = 2},
    {"command|info", run_info, -2,
     .difference = "Has fewer flags and ACL categories, and no tips or key specifications."},
    {"command|list", run_list, .arity = -2},
    {0},
};
