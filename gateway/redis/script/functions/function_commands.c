/* FUNCTION. */
#include "base/clock.h"
#include "base/limits/budget.h"
#include "base/min_max.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/commands/server/common.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/rdb/writer.h"
#include "gateway/redis/script/functions/call.h"
#include "gateway/redis/script/functions/install.h"
#include "gateway/redis/script/groups.h"
#include "gateway/redis/script/invoke.h"
#include "gateway/redis/storage/layout.h"

#define ENGINE "LUA"

enum { QUOTED_CODE_BYTES_MAX = 1024 };

static bool check_argc(struct call *call, size_t argc_max)
{
    if (call->argc > argc_max) {
        reply_error(call->reply,
                    "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try FUNCTION "
                    "HELP.",
                    ARGUMENT_TEXT(call->argv[1]));
    }
    return call->argc <= argc_max;
}

/* ---- changes ---- */

static void run_load(struct call *call)
{
    enum install_policy policy = INSTALL_APPEND;
    for (size_t i = 2; i + 1 < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (!argument_is(call->argv[i], "replace")) {
            reply_error(call->reply, "ERR Unknown option given: %.*s",
                        (int)min_of(call->argv[i].size, QUOTED_CODE_BYTES_MAX),
                        (const char *)call->argv[i].data);
            return;
        }
        policy = INSTALL_REPLACE;
    }
    struct library *library = library_parse(call, call->argv[call->argc - 1]);
    if (library == NULL) {
        return;
    }
    struct scopes scopes = scopes_open(call);
    if (policy == INSTALL_APPEND && catalog_find(&scopes, library->name) != NULL) {
        reply_error(call->reply, "ERR Library '%.*s' already exists", ARGUMENT_TEXT(library->name));
    } else if (install_libraries(call, &scopes, library, policy)) {
        reply_bulk(call->reply, library->name);
    }
}

static bool parse_policy(struct call *call, enum install_policy *out)
{
    static const char *const names[] = {
        [INSTALL_APPEND] = "append", [INSTALL_REPLACE] = "replace", [INSTALL_FLUSH] = "flush"};
    for (*out = INSTALL_APPEND; *out <= INSTALL_FLUSH; ++*out) {
        if (call->argc == 3 || argument_is(call->argv[3], names[*out])) {
            return true;
        }
    }
    reply_error(call->reply,
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.");
    return false;
}

static bool parse_payload(struct call *call, struct library **list)
{
    struct rdb_payload payload;
    if (!rdb_payload_open(call->tx, call->argv[2], &payload)) {
        reply_error(call->reply, ERROR_PAYLOAD_FOOTER);
        return false;
    }
    for (; payload.body.size > 0; list = &(*list)->next) {
        struct bytes code;
        const char *error = rdb_payload_next_function(call->tx, &payload, &code);
        if (error != NULL) {
            reply_error(call->reply, "%s", error);
            return false;
        }
        *list = library_parse(call, code);
        if (*list == NULL) {
            return false;
        }
    }
    return true;
}

static void run_restore(struct call *call)
{
    enum install_policy policy;
    struct library *libraries = NULL;
    if (check_argc(call, 4) && parse_policy(call, &policy) && parse_payload(call, &libraries)) {
        struct scopes scopes = scopes_open(call);
        if (install_libraries(call, &scopes, libraries, policy)) {
            reply_ok(call->reply);
        }
    }
}

static void run_delete(struct call *call)
{
    struct scopes scopes = scopes_open(call);
    const struct library *library = catalog_find(&scopes, call->argv[2]);
    if (library == NULL) {
        reply_error(call->reply, "ERR Library not found");
    } else if (!scope_is_writable(call->tx, library->catalog)) {
        reply_error(call->reply, "NOPERM this user may call the library '%.*s', but not delete it",
                    ARGUMENT_TEXT(library->name));
    } else {
        catalog_remove(call->tx, library->catalog, library->name);
        reply_ok(call->reply);
    }
}

static void run_flush(struct call *call)
{
    if (call->argc == 4 && argument_is(call->argv[2], "user")) {
        /* The cluster refuses this unless the caller may read and write that catalog. */
        struct bytes key = scope_key(call->tx, account_of_user(call->argv[3]), SCOPE_PRIVATE);
        object_reset(tx_get(call->tx, LAYOUT_FUNCTIONS, key), OBJECT_NONE);
        reply_ok(call->reply);
    } else if (call->argc == 3 && !argument_is(call->argv[2], "sync") &&
               !argument_is(call->argv[2], "async")) {
        reply_error(call->reply, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
    } else if (check_argc(call, 3)) {
        struct scopes scopes = scopes_open(call);
        catalog_flush(&scopes);
        reply_ok(call->reply);
    }
}

/* ---- listings ---- */

static struct library *visible_libraries(const struct call *call)
{
    struct scopes scopes = scopes_open(call);
    return catalog_list(&scopes);
}

static void reply_function(struct reply *reply, const struct function *function)
{
    uint32_t flags = function->flags & ((1U << SCRIPT_FLAG_COUNT) - 1);
    fiber_work(FIBER_ITEM_WORK);
    reply_map(reply, 3);
    reply_text(reply, "name");
    reply_bulk(reply, function->name);
    reply_text(reply, "description");
    if (function->description.data != NULL) {
        reply_bulk(reply, function->description);
    } else {
        reply_null(reply);
    }
    reply_text(reply, "flags");
    reply_set(reply, (size_t)__builtin_popcount(flags));
    for (; flags != 0; flags &= flags - 1) {
        reply_status(reply, script_flag_names[__builtin_ctz(flags)]);
    }
}

static void reply_library(struct call *call, const struct library *library, bool with_code)
{
    struct reply *reply = call->reply;
    reply_map(reply, with_code ? 4 : 3);
    reply_text(reply, "library_name");
    reply_bulk(reply, library->name);
    reply_text(reply, "engine");
    reply_text(reply, ENGINE);
    reply_text(reply, "functions");
    reply_array(reply, library->function_count);
    for (const struct function *at = library->functions; at != NULL; at = at->next) {
        reply_function(reply, at);
    }
    if (with_code) {
        reply_text(reply, "library_code");
        reply_bulk(reply, catalog_code(call->tx, library));
    }
}

static void reply_matches(struct call *call, struct bytes pattern, bool with_code)
{
    struct library *list = visible_libraries(call);
    size_t count = 0;
    for (struct library **at = &list; *at != NULL;) {
        if (pattern_matches(pattern, catalog_lowercase(call->tx, (*at)->name))) {
            count++;
            at = &(*at)->next;
        } else {
            *at = (*at)->next;
        }
    }
    reply_array(call->reply, count);
    for (; list != NULL; list = list->next) {
        reply_library(call, list, with_code);
    }
}

static void run_list(struct call *call)
{
    size_t pattern_at = 0;
    bool with_code = false;
    for (size_t i = 2; i < call->argc; i++) {
        if (!with_code && argument_is(call->argv[i], "withcode")) {
            with_code = true;
        } else if (pattern_at == 0 && argument_is(call->argv[i], "libraryname")) {
            pattern_at = ++i;
        } else {
            reply_error(call->reply, "ERR Unknown argument %.*s", ARGUMENT_TEXT(call->argv[i]));
            return;
        }
    }
    if (pattern_at == call->argc) {
        reply_error(call->reply, "ERR library name argument was not given");
        return;
    }
    reply_matches(call, pattern_at != 0 ? call_lowercase(call, pattern_at) : bytes_of_string("*"),
                  with_code);
}

static void run_dump(struct call *call)
{
    struct buf *payload = call_text_buffer(call);
    for (const struct library *at = visible_libraries(call); at != NULL; at = at->next) {
        struct bytes code = catalog_code(call->tx, at);
        tx_charge(call->tx, code.size);
        fiber_work(code.size);
        rdb_put_function(payload, code);
    }
    rdb_payload_seal(payload, RDB_VERSION_REDIS_7_0);
    reply_bulk(call->reply, buf_view(payload));
}

/* ---- running functions ---- */

/* Copies the command first, because it may end while the reply yields. */
static void reply_running(struct call *call, const struct vm *vm)
{
    size_t argc = vm->function_call->argc;
    int64_t duration_ms = vm->used_ns / (int64_t)NS_PER_MS;
    struct bytes *argv = tx_scratch(call->tx, argc, sizeof(*argv));
    for (size_t i = 0; i < argc; i++) {
        argv[i] = tx_copy(call->tx, vm->function_call->argv[i]);
    }
    reply_map(call->reply, 3);
    reply_text(call->reply, "name");
    reply_bulk(call->reply, argv[1]);
    reply_text(call->reply, "command");
    reply_array(call->reply, argc);
    for (size_t i = 0; i < argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        reply_bulk(call->reply, argv[i]);
    }
    reply_text(call->reply, "duration_ms");
    reply_integer(call->reply, duration_ms);
}

static void run_stats(struct call *call)
{
    int64_t library_count = 0;
    int64_t function_count = 0;
    for (const struct library *at = visible_libraries(call); at != NULL; at = at->next) {
        library_count++;
        function_count += (int64_t)at->function_count;
    }
    reply_map(call->reply, 2);
    reply_text(call->reply, "running_script");
    const struct vm *vm = vm_slow_function(tx_store(call->tx));
    if (vm != NULL) {
        reply_running(call, vm);
    } else {
        reply_null(call->reply);
    }
    reply_text(call->reply, "engines");
    reply_map(call->reply, 1);
    reply_text(call->reply, ENGINE);
    reply_map(call->reply, 2);
    reply_text(call->reply, "libraries_count");
    reply_integer(call->reply, library_count);
    reply_text(call->reply, "functions_count");
    reply_integer(call->reply, function_count);
}

static void run_kill(struct call *call)
{
    if (vm_kill(tx_store(call->tx), true)) {
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, ERROR_NOT_BUSY);
    }
}

enum { MANAGING = COMMAND_NO_SCRIPT | COMMAND_ALONE, CHANGING = MANAGING | COMMAND_WRITE };

const struct command function_commands[] = {
    {"fcall", function_call, -3, COMMAND_NO_SCRIPT | COMMAND_MAY_WRITE, .keys = {.count_at = 2},
     .difference = "See EVAL. A call that changes its library's variables "
                   "[fails](../guide/redis-functions.md)."},
    {"fcall_ro", function_call, -3, COMMAND_NO_SCRIPT | COMMAND_READONLY, .keys = {.count_at = 2}},
    {"function", NULL, .arity = -2},
    {"function|delete", run_delete, 3, .flags = CHANGING},
    {"function|dump", run_dump, 2, .flags = MANAGING},
    {"function|flush", run_flush, -2, CHANGING,
     .difference = "Keeps the libraries that the user may not change. `FUNCTION FLUSH USER name` "
                   "deletes another user's private libraries."},
    {"function|help", call_list_subcommands, .arity = 2},
    {"function|kill", run_kill, 2, MANAGING, .difference = "See SCRIPT KILL."},
    {"function|list", run_list, -2, .flags = MANAGING},
    {"function|load", run_load, -3, CHANGING,
     .difference = "The library is [shared or private](../guide/redis-functions.md)."},
    {"function|restore", run_restore, -3, .flags = CHANGING},
    {"function|stats", run_stats, 2, .flags = MANAGING},
    {0},
};
