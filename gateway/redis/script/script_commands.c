/* EVAL, SCRIPT and FUNCTION. */
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/server/introspection.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/script/sources.h"

#include <string.h>

#define ERROR_NO_SCRIPT "NOSCRIPT No matching script. Please use EVAL."

enum { FIRST_KEY = 3 };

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

static bool equals(struct bytes text, const char *word)
{
    return bytes_equal(text, bytes_of_string(word));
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
        if (equals(flag, "no-writes")) {
            script->no_writes = true;
        } else if (!equals(flag, "allow-oom") && !equals(flag, "allow-stale") &&
                   !equals(flag, "no-cluster") && !equals(flag, "allow-cross-slot-keys")) {
            return refuse_word(script, "Unexpected flag in script shebang", flag);
        }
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
    bool valid = equals(engine, "#!lua") ||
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

/* The error handler. It returns {err = message with location}. Its upvalue is the script's ID. */
static int describe_error(lua_State *lua)
{
    if (!lua_istable(lua, 1)) {
        lua_getglobal(lua, "tostring");
        lua_pushvalue(lua, 1);
        lua_call(lua, 1, 1);
        lua_pushfstring(lua, "ERR %s", lua_tostring(lua, -1));
    } else if (!script__push_field(lua, "err", LUA_TSTRING)) {
        lua_pushliteral(lua, "ERR unknown error");
    }
    lua_Debug frame;
    for (int level = 1; level <= 2 && lua_getstack(lua, level, &frame); level++) {
        lua_getinfo(lua, "Sl", &frame);
        if (level == 2 || strcmp(frame.what, "C") != 0) {
            lua_pushfstring(lua, "%s script: %s, on %s:%d.", lua_tostring(lua, -1),
                            (const char *)lua_touserdata(lua, lua_upvalueindex(1)), frame.source,
                            frame.currentline);
            break;
        }
    }
    script__wrap(lua, "err");
    return 1;
}

static void set_array(lua_State *lua, const char *name, const struct bytes *items, size_t count)
{
    lua_createtable(lua, (int)count, 0);
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        vm_push_bytes(lua, items[i]);
        lua_rawseti(lua, -2, (int)i + 1);
    }
    sandbox_set_global(lua, name);
}

static void execute(struct vm *vm, void *context)
{
    struct script *script = context;
    struct call *call = script->call;
    lua_State *lua = vm->lua;
    lua_pushlightuserdata(lua, script->id.hex);
    lua_pushcclosure(lua, describe_error, 1);
    compile(vm, script);
    if (!script->compiled) {
        return;
    }
    vm->read_only = script->no_writes || (call->command->flags & COMMAND_READONLY) != 0;
    if (vm->read_only && !script->no_writes && script->code.size < script->source.size) {
        reply_error(call->reply,
                    "ERR Can not execute a script with write flag using *_ro command.");
        return;
    }
    size_t first_argument = FIRST_KEY + script->key_count;
    vm_enter_lua(vm);
    set_array(lua, "KEYS", call->argv + FIRST_KEY, script->key_count);
    set_array(lua, "ARGV", call->argv + first_argument, call->argc - first_argument);
    int status = lua_pcall(lua, 0, 1, 1);
    vm_leave_lua(vm);
    if (status != 0 && lua_isstring(lua, -1)) { /* the handler could not run */
        reply_error(call->reply, "ERR Error running script %s, %.100s", script->id.hex,
                    lua_tostring(lua, -1));
    } else {
        script__pop_reply(lua, call->reply);
    }
}

static bool parse_key_count(struct script *script)
{
    struct call *call = script->call;
    int64_t count = 0;
    if (!call_integer(call, 2, &count)) {
        return false;
    }
    if (count < 0 || (size_t)count > call->argc - FIRST_KEY) {
        reply_error(call->reply, "ERR Number of keys can't be %s",
                    count < 0 ? "negative" : "greater than number of args");
        return false;
    }
    script->key_count = (size_t)count;
    return true;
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

/* ---- SCRIPT and FUNCTION ---- */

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
    if (has_valid_flush_mode(call)) {
        script_source_flush(call);
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }
}

static void run_kill(struct call *call)
{
    if (vm_kill(tx_store(call->tx))) {
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, "NOTBUSY No scripts in execution right now.");
    }
}

static void run_function(struct call *call)
{
    if (argument_is(call->argv[1], "list")) {
        reply_array(call->reply, 0);
    } else if (!argument_is(call->argv[1], "flush")) {
        reply_error(call->reply,
                    "ERR shardkv-redis does not support functions; use EVAL or SCRIPT LOAD");
    } else if (has_valid_flush_mode(call)) {
        reply_ok(call->reply);
    } else {
        reply_error(call->reply, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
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
         "`redis.acl_check_cmd` is not supported."},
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
         "scripts and those of version 0.3, if the user may read and write `redis:script:`."},
    {"script|help", call_list_subcommands, .arity = 2},
    {"script|kill", run_kill, 2, MANAGING,
     .difference = "Stops the scripts on this gateway that use the caller's credentials and have "
                   "run for 50 ms, and discards their writes."},
    {"script|load", run_load, 3, MANAGING,
     .difference = "Stores the script for this user on all gateways, if the user may write "
                   "`redis:script:`. Otherwise only this gateway caches it."},
    {"function", run_function, -2, COMMAND_NO_SCRIPT,
     .difference = "Functions are not supported. FUNCTION LIST returns none, and FUNCTION FLUSH "
                   "does nothing."},
    {0},
};
