/* EVAL and SCRIPT. */
#include "base/limits/budget.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/script/groups.h"
#include "gateway/redis/script/invoke.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/script/sources.h"

#include <string.h>

#define ERROR_NO_SCRIPT "NOSCRIPT No matching script. Please use EVAL."

struct script {
    struct call *call;
    struct script_id id;
    struct bytes source;
    struct bytes code; /* the source without its shebang */
    size_t key_count;
    bool no_writes;
    bool compiled;
};

/* ---- the shebang: #!lua flags=a,b ---- */

/* Removes the text up to and including the first separator, and returns it without that. */
static struct bytes split(struct bytes *rest, const char *separators)
{
    struct bytes word = bytes_of(rest->data, 0);
    while (word.size < rest->size && strchr(separators, rest->data[word.size]) == NULL) {
        fiber_work(FIBER_ITEM_WORK);
        word.size++;
    }
    fiber_work(FIBER_ITEM_WORK);
    size_t used = word.size + (word.size < rest->size);
    *rest = bytes_of(rest->data + used, rest->size - used);
    return word;
}

static bool refuse_word(const struct script *script, const char *problem, struct bytes word)
{
    reply_error(script->call->reply, "ERR %s: %.*s", problem, ARGUMENT_TEXT(word));
    return false;
}

static bool parse_option(struct script *script, struct bytes option)
{
    if (option.size > 0 && !bytes_has_prefix(option, bytes_of_string("flags="))) {
        return refuse_word(script, "Unknown lua shebang option", option);
    }
    split(&option, "=");
    while (option.size > 0) {
        struct bytes flag = split(&option, ",");
        if (script_flag_of(flag, true) == 0) {
            return refuse_word(script, "Unexpected flag in script shebang", flag);
        }
        script->no_writes |= script_flag_of(flag, true) == SCRIPT_NO_WRITES;
    }
    return true;
}

static bool parse_shebang(struct script *script)
{
    struct bytes source = script->source;
    script->code = source;
    if (!bytes_has_prefix(source, bytes_of_string("#!"))) {
        return true;
    }
    const uint8_t *end = memchr(source.data, '\n', source.size);
    if (end == NULL) {
        reply_error(script->call->reply, "ERR Invalid script shebang");
        return false;
    }
    struct bytes line = bytes_of(source.data, (size_t)(end - source.data));
    script->code = bytes_of(end, source.size - line.size); /* keeps the line numbers */
    struct bytes engine = split(&line, " \t\r");
    bool valid = bytes_equal(engine, bytes_of_string("#!lua")) ||
                 refuse_word(script, "Unexpected engine in script shebang", engine);
    while (valid && line.size > 0) {
        valid = parse_option(script, split(&line, " \t\r"));
    }
    return valid;
}

/* ---- running ---- */

/* Pushes the script's function, which the state's registry caches, or replies with an error. */
static void compile(struct vm *vm, void *context)
{
    struct script *script = context;
    lua_State *lua = vm->lua;
    if (!parse_shebang(script)) {
        return;
    }
    lua_getfield(lua, LUA_REGISTRYINDEX, script->id.hex);
    if (lua_isnil(lua, -1)) {
        lua_pop(lua, 1);
        vm_enter_lua(vm);
        bool is_valid = sandbox_compile(lua, script->code, "@user_script");
        vm_leave_lua(vm);
        if (!is_valid) {
            reply_error(script->call->reply, "ERR Error compiling script (new function): %s",
                        lua_tostring(lua, -1));
            return;
        }
        lua_pushvalue(lua, -1);
        lua_setfield(lua, LUA_REGISTRYINDEX, script->id.hex);
    }
    script_source_cache(script->call, &script->id, script->source);
    script->compiled = true;
}

static void execute(struct vm *vm, void *context)
{
    struct script *script = context;
    struct call *call = script->call;
    lua_State *lua = vm->lua;
    compile(vm, script);
    if (!script->compiled) {
        return;
    }
    vm->read_only = script->no_writes || (call->command->flags & COMMAND_READONLY) != 0;
    if (vm->read_only && !script->no_writes && script->code.size < script->source.size) {
        reply_error(call->reply, ERROR_SCRIPT_MAY_WRITE);
        return;
    }
    vm_enter_lua(vm);
    invoke_push_arguments(lua, call, script->key_count);
    sandbox_set_global(lua, "ARGV");
    sandbox_set_global(lua, "KEYS");
    invoke_and_reply(vm, script->id.hex, 0, call->reply);
}

static bool parse_key_count(struct script *script)
{
    return invoke_parse_key_count(script->call, ERROR_NOT_INTEGER, &script->key_count);
}

static void run_eval(struct call *call)
{
    struct script script = {call, script_id_of(call->argv[1]), .source = call->argv[1]};
    if (parse_key_count(&script)) {
        vm_run(call, execute, &script);
    }
}

static void run_evalsha(struct call *call)
{
    struct script script = {.call = call};
    if (call->argv[1].size == SCRIPT_ID_DIGITS && !parse_key_count(&script)) {
        return;
    }
    if (script_id_parse(call->argv[1], &script.id) &&
        script_source_find(call, &script.id, &script.source)) {
        vm_run(call, execute, &script);
    } else {
        reply_error(call->reply, ERROR_NO_SCRIPT);
    }
}

/* ---- SCRIPT ---- */

static void run_load(struct call *call)
{
    struct script script = {call, script_id_of(call->argv[2]), .source = call->argv[2]};
    vm_run(call, compile, &script);
    if (script.compiled) {
        script_source_store(call, &script.id, script.source);
        reply_text(call->reply, script.id.hex);
    }
}

static void run_exists(struct call *call)
{
    reply_array(call->reply, call->argc - 2);
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        struct script_id id;
        reply_integer(call->reply,
                      script_id_parse(call->argv[i], &id) && script_source_find(call, &id, NULL));
    }
}

static bool has_valid_flush_mode(const struct call *call)
{
    return call->argc == 2 || (call->argc == 3 && (argument_is(call->argv[2], "sync") ||
                                                   argument_is(call->argv[2], "async")));
}

static void run_flush(struct call *call)
{
    if (call->argc == 4 && argument_is(call->argv[2], "user")) {
        if (script_source_delete_stored(call->tx, account_of_user(call->argv[3]))) {
            reply_ok(call->reply);
        } else {
            reply_error(call->reply, "NOPERM this user may not delete the scripts of '%.*s'",
                        ARGUMENT_TEXT(call->argv[3]));
        }
    } else if (has_valid_flush_mode(call)) {
        script_source_flush(call);
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }
}

static void run_kill(struct call *call)
{
    if (vm_kill(tx_store(call->tx), false)) {
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, ERROR_NOT_BUSY);
    }
}

enum {
    WRITING = COMMAND_NO_SCRIPT | COMMAND_MAY_WRITE,
    READING = COMMAND_NO_SCRIPT | COMMAND_READONLY,
    MANAGING = COMMAND_NO_SCRIPT | COMMAND_ALONE,
};

const struct command script_commands[] = {
    {"eval", run_eval, -3, WRITING, .keys = {.count_at = 2},
     .difference =
         "Other clients are served while a script runs, and never get `BUSY`. A script that "
         "exceeds `--script-timeout` or `--script-memory`, waits for the cluster for more than "
         "`--timeout` in total, or lacks a permission, fails without any effect, and `pcall` "
         "cannot catch that. A `cjson` call finishes before the script is stopped. `cjson` "
         "settings and the random seed last for one script. A string pattern can match at most "
         "256 repeated items. `redis.set_repl` has no effect, `redis.log` is rate-limited, and "
         "`redis.acl_check_cmd` is not supported. As in Valkey, `server` is another name for "
         "`redis`."},
    {"eval_ro", run_eval, -3, READING, .keys = {.count_at = 2}},
    {"evalsha", run_evalsha, -3, WRITING, .keys = {.count_at = 2},
     .difference = "A script that was only sent with EVAL is known only to that user and gateway. "
                   "A gateway caches up to 64 MiB, and evicts from the user with the most."},
    {"evalsha_ro", run_evalsha, -3, READING, .keys = {.count_at = 2}},
    {"script", NULL, .arity = -2},
    {"script|exists", run_exists, -3, .flags = MANAGING},
    {"script|flush", run_flush, -2, MANAGING,
     .difference =
         "Empties the user's cache on this gateway. It also deletes the user's stored "
         "scripts and those of version 0.3, if the user may read and write `redis:script:`. "
         "`SCRIPT FLUSH USER name` deletes another user's stored scripts."},
    {"script|help", call_list_subcommands, .arity = 2},
    {"script|kill", run_kill, 2, MANAGING,
     .difference = "Stops the scripts on this gateway that use the caller's credentials and have "
                   "run for 50 ms, and discards their writes."},
    {"script|load", run_load, 3, MANAGING,
     .difference = "Stores the script for this user on all gateways, if the user may write "
                   "`redis:script:`. Otherwise only this gateway caches it."},
    {0},
};
