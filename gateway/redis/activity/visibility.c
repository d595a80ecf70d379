/* See visibility.h. */
#include "gateway/redis/activity/visibility.h"

#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/server/login.h"

#include <stdio.h>
#include <string.h>

uint32_t visibility_scopes(const struct call *call)
{
    const struct command *command = call->command;
    /* A script's arguments can be meant for any database. */
    bool works_on_keys = (command->flags & (COMMAND_READONLY | COMMAND_WRITE)) != 0 &&
                         (command->flags & COMMAND_NO_SCRIPT) == 0;
    return SCOPE_ALL_DATA | (works_on_keys ? 1U << call->db : 0);
}

/* Permissions cover prefixes, so the shortest key of a scope stands for all its keys. */
static int probe(struct store *store, bool writes, uint32_t db)
{
    struct buf key = {0};
    if (db < LAYOUT_DATABASES) {
        layout_head(&key, db, BYTES_EMPTY);
    } else {
        buf_append_bytes(&key, bytes_of_string(layout_prefix()));
    }
    int code = store_check_permission(store, buf_view(&key), writes);
    buf_deinit(&key);
    return code;
}

int visibility_keep_permitted(struct store *store, bool writes, uint32_t *scopes)
{
    for (uint32_t bit = LAYOUT_DATABASES + 1; logins_are_supported() && bit-- > 0;) {
        int code = (*scopes & 1U << bit) != 0 ? probe(store, writes, bit) : SKV_DENIED;
        if (code == SKV_DENIED) {
            *scopes &= ~(1U << bit);
        } else if (code != SKV_OK || bit == LAYOUT_DATABASES) {
            return code;
        }
    }
    return SKV_OK;
}

/* A malformed command can have its password in any later position. */
static size_t first_secret(const struct call *call)
{
    enum { MIGRATE_OPTIONS_AT = 6 };
    const char *name = call->command->name;
    if (strcmp(name, "auth") == 0) {
        return 1;
    }
    if (strcmp(name, "hello") == 0) {
        return call->argc > 2 && argument_is(call->argv[2], "auth") ? 3 : 2;
    }
    return strcmp(name, "migrate") == 0 ? MIGRATE_OPTIONS_AT : call->argc;
}

void visibility_display(const struct call *call, struct display_limits limits, display_fn visit,
                        struct buf *out)
{
    size_t secret = first_secret(call);
    size_t count = call->argc <= limits.argument_count ? call->argc : limits.argument_count - 1;
    char note[64];
    for (size_t i = 0; i < count; i++) {
        struct bytes argument = i < secret ? call->argv[i] : bytes_of_string("(redacted)");
        note[0] = '\0';
        if (argument.size > limits.argument_bytes) {
            snprintf(note, sizeof(note), "... (%zu more bytes)",
                     argument.size - limits.argument_bytes);
            argument.size = limits.argument_bytes;
        }
        visit(out, argument, note);
    }
    if (count < call->argc) {
        snprintf(note, sizeof(note), "... (%zu more arguments)", call->argc - count);
        visit(out, BYTES_EMPTY, note);
    }
}
