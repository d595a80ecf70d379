/* See visibility.h. */
#include "gateway/redis/activity/visibility.h"

#include "gateway/common/process/options.h"
#include "gateway/redis/commands/arguments.h"

#include <stdio.h>
#include <string.h>

/* A script's arguments can be meant for any database, and so can the destination of COPY with DB. */
static bool stays_in_database(const struct call *call)
{
    enum { COPY_WITH_DB_ARGUMENTS = 5 };
    const struct command *command = call->command;
    return (command->flags & (COMMAND_NO_SCRIPT | COMMAND_BLOCKING)) != COMMAND_NO_SCRIPT &&
           (call->argc < COPY_WITH_DB_ARGUMENTS || strcmp(command->name, "copy") != 0);
}

uint32_t visibility_scopes(const struct call *call)
{
    bool works_on_keys = (call->command->flags & (COMMAND_READONLY | COMMAND_WRITE)) != 0;
    return SCOPE_ALL_DATA | (works_on_keys && stays_in_database(call) ? 1U << call->db : 0);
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
    for (uint32_t bit = LAYOUT_DATABASES + 1; gateway_has_users() && bit-- > 0;) {
        int code = (*scopes & 1U << bit) != 0 ? probe(store, writes, bit) : SKV_DENIED;
        if (code == SKV_DENIED) {
            *scopes &= ~(1U << bit);
        } else if (code != SKV_OK || bit == LAYOUT_DATABASES) {
            return code;
        }
    }
    return SKV_OK;
}

uint32_t visibility_permitted(struct call *call, bool writes, uint32_t scopes)
{
    int code = visibility_keep_permitted(tx_store(call->tx), writes, &scopes);
    if (code != SKV_OK) {
        tx_fail(call->tx, SKV_NOT_DONE, code);
    }
    return scopes;
}

/* The gateway refuses these parameters, but tools that configure Redis send them. */
static size_t first_secret_setting(const struct call *call, size_t count)
{
    static const char *const names[] = {"requirepass", "masterauth", "primaryauth",
                                        "tls-key-file-pass", "tls-client-key-file-pass"};
    for (size_t at = 2; at < count; at++) {
        for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
            if (argument_is(call->argv[at], names[i])) {
                return at + 1;
            }
        }
    }
    return count;
}

/* Among the first `count` arguments. A malformed command can have its password in any later position. */
static size_t first_secret(const struct call *call, size_t count)
{
    enum { MIGRATE_OPTIONS_AT = 6 };
    const char *name = call->command->name;
    if (strcmp(name, "auth") == 0) {
        return 1;
    }
    if (strcmp(name, "hello") == 0) {
        return call->argc > 2 && argument_is(call->argv[2], "auth") ? 3 : 2;
    }
    if (strcmp(name, "config|set") == 0) {
        return first_secret_setting(call, count);
    }
    return strcmp(name, "migrate") == 0 ? MIGRATE_OPTIONS_AT : count;
}

void visibility_display(const struct call *call, struct display_limits limits, display_fn visit,
                        struct buf *out)
{
    size_t count = call->argc <= limits.argument_count ? call->argc : limits.argument_count - 1;
    size_t secret = first_secret(call, count);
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
