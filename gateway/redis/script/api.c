/* The `redis` table of a script. */
#include "base/log.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/streams/xread.h"
#include "gateway/redis/script/libraries.h"
#include "gateway/redis/script/sources.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum { NUMBER_BYTES_MAX = 32, LOG_BYTES_MAX = 256, LOG_INTERVAL_MS = 100 };
enum { LEVEL_DEBUG, LEVEL_VERBOSE, LEVEL_NOTICE, LEVEL_WARNING };
enum { REPLICATE_NONE, REPLICATE_AOF, REPLICATE_REPLICA, REPLICATE_ALL };

static int return_error(lua_State *lua, const char *message)
{
    lua_pushfstring(lua, "ERR %s", message);
    script__wrap(lua, "err");
    return 1;
}

static int raise_error(lua_State *lua, const char *message)
{
    return_error(lua, message);
    return lua_error(lua);
}

/* ---- commands; the checks return an error message or NULL ---- */

static const char *bind_arguments(lua_State *lua, struct call *call)
{
    int count = lua_gettop(lua);
    if (count == 0) {
        return "Please specify at least one argument for this redis lib call";
    }
    struct bytes *argv = tx_scratch(call->tx, (size_t)count, sizeof(*argv));
    for (int i = 1; i <= count; i++) {
        if (lua_type(lua, i) == LUA_TNUMBER) { /* Lua's own conversion keeps only 14 digits */
            char text[NUMBER_BYTES_MAX];
            (void)snprintf(text, sizeof(text), "%.17g", lua_tonumber(lua, i));
            lua_pushstring(lua, text);
            lua_replace(lua, i);
        } else if (!lua_isstring(lua, i)) {
            return "Lua redis lib command arguments must be strings or integers";
        }
        argv[i - 1] = vm_check_bytes(lua, i);
    }
    call->argc = (size_t)count;
    call->argv = argv;
    return NULL;
}

static const char *bind_command(struct call *call, bool read_only)
{
    switch (command_lookup(call->argc, call->argv, NULL, &call->command)) {
    case COMMAND_UNKNOWN:
        return "Unknown Redis command called from script";
    case COMMAND_WRONG_ARITY:
        return "Wrong number of args calling Redis command from script";
    case COMMAND_FOUND:
        break;
    }
    if ((call->command->flags & COMMAND_NO_SCRIPT) != 0) {
        return "This Redis command is not allowed from script";
    }
    if (read_only && (call->command->flags & (COMMAND_WRITE | COMMAND_MAY_WRITE)) != 0) {
        return "Write commands are not allowed from read-only scripts.";
    }
    return NULL;
}

static int api_pcall(lua_State *lua)
{
    struct vm *vm = vm_of(lua);
    vm_leave_lua(vm);
    size_t mark = tx_scratch_mark(vm->call.tx);
    const char *error = bind_arguments(lua, &vm->call);
    if (error == NULL) {
        error = bind_command(&vm->call, vm->read_only);
    }
    buf_clear(&vm->reply.buf);
    if (error != NULL) {
        reply_error(&vm->reply, "ERR %s", error);
    } else if (call_is_blocking_xread(&vm->call)) {
        reply_error(&vm->reply, "ERR %.*s command is not allowed with BLOCK option from scripts",
                    ARGUMENT_TEXT(vm->call.argv[0]));
    } else {
        vm_run_command(lua);
    }
    tx_scratch_release(vm->call.tx, mark);
    vm_enter_lua(vm);
    lua_settop(lua, 0);
    script__push_reply(lua, buf_view(&vm->reply.buf));
    return 1;
}

static int api_call(lua_State *lua)
{
    api_pcall(lua);
    return vm_of(lua)->reply.buf.data[0] == '-' ? lua_error(lua) : 1;
}

/* ---- other functions ---- */

static int api_status_reply(lua_State *lua)
{
    if (lua_gettop(lua) != 1 || lua_type(lua, 1) != LUA_TSTRING) {
        return return_error(lua, "wrong number or type of arguments");
    }
    script__wrap(lua, "ok");
    return 1;
}

/* The first word is the error's code, unless it is the only word. */
static int api_error_reply(lua_State *lua)
{
    if (lua_gettop(lua) != 1 || lua_type(lua, 1) != LUA_TSTRING) {
        return return_error(lua, "wrong number or type of arguments");
    }
    const char *text = lua_tostring(lua, 1);
    text += *text == '-';
    size_t size = strlen(text);
    while (size > 0 && (text[size - 1] == '\r' || text[size - 1] == '\n')) {
        size--;
    }
    lua_pushstring(lua, strchr(text, ' ') == NULL ? "ERR " : "");
    lua_pushlstring(lua, text, size);
    lua_concat(lua, 2);
    script__wrap(lua, "err");
    return 1;
}

static int api_sha1hex(lua_State *lua)
{
    if (lua_gettop(lua) != 1) {
        return raise_error(lua, "wrong number of arguments");
    }
    struct script_id id = script_id_of(lua_isstring(lua, 1) ? vm_check_bytes(lua, 1) : BYTES_EMPTY);
    lua_pushstring(lua, id.hex);
    return 1;
}

static int api_setresp(lua_State *lua)
{
    if (lua_gettop(lua) != 1) {
        return raise_error(lua, "redis.setresp() requires one argument.");
    }
    lua_Integer version = lua_tointeger(lua, 1);
    if (version != 2 && version != 3) {
        return raise_error(lua, "RESP version must be 2 or 3.");
    }
    vm_of(lua)->reply.resp3 = version == 3;
    return 0;
}

/* A script must not be able to forge log lines or fields. */
static void log_arguments(lua_State *lua, enum log_level level)
{
    char text[LOG_BYTES_MAX] = "";
    for (int i = 2; i <= lua_gettop(lua); i++) {
        size_t size = strlen(text);
        (void)snprintf(text + size, sizeof(text) - size, "%s%.*s", i > 2 ? " " : "", LOG_BYTES_MAX,
                       lua_isstring(lua, i) ? lua_tostring(lua, i) : "");
    }
    for (char *at = text; *at != '\0'; at++) {
        if (!isprint((unsigned char)*at) || *at == '"' || *at == '\\') {
            *at = '?';
        }
    }
    log_event(level, "redis.script_log", "text=\"%s\"", text);
}

static int api_log(lua_State *lua)
{
    static const enum log_level levels[] = {LOG_DEBUG, LOG_DEBUG, LOG_INFO, LOG_WARN};
    static uint64_t logged_ms[LEVEL_WARNING + 1];
    if (lua_gettop(lua) < 2) {
        return raise_error(lua, "redis.log() requires two arguments or more.");
    }
    if (!lua_isnumber(lua, 1)) {
        return raise_error(lua, "First argument must be a number (log level).");
    }
    lua_Integer level = lua_tointeger(lua, 1);
    if (level < LEVEL_DEBUG || level > LEVEL_WARNING) {
        return raise_error(lua, "Invalid debug level.");
    }
    vm_leave_lua(vm_of(lua));
    if (!vm_of(lua)->is_muted &&
        log_rate_limit(&logged_ms[level], loop_monotonic_ms(), LOG_INTERVAL_MS)) {
        log_arguments(lua, levels[level]);
    }
    vm_enter_lua(vm_of(lua));
    return 0;
}

static int api_set_repl(lua_State *lua)
{
    if (lua_gettop(lua) != 1) {
        return raise_error(lua, "redis.set_repl() requires two arguments.");
    }
    if ((lua_tointeger(lua, 1) & ~REPLICATE_ALL) != 0) {
        return raise_error(
            lua, "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
    }
    return 0;
}

static int api_replicate_commands(lua_State *lua)
{
    lua_pushboolean(lua, true);
    return 1;
}

static int api_acl_check_cmd(lua_State *lua)
{
    return raise_error(lua,
                       "redis.acl_check_cmd() is not supported: the cluster checks permissions");
}

/* Outside Redis's debugger, its functions do nothing. */
static int api_debug(lua_State *lua)
{
    (void)lua;
    return 0;
}

void script__open_redis(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"call", api_call},
        {"pcall", api_pcall},
        {"status_reply", api_status_reply},
        {"error_reply", api_error_reply},
        {"sha1hex", api_sha1hex},
        {"setresp", api_setresp},
        {"log", api_log},
        {"set_repl", api_set_repl},
        {"replicate_commands", api_replicate_commands},
        {"acl_check_cmd", api_acl_check_cmd},
        {"debug", api_debug},
        {"breakpoint", api_debug},
        {NULL, NULL},
    };
    static const struct {
        const char *name;
        int value;
    } constants[] = {
        {"LOG_DEBUG", LEVEL_DEBUG},        {"LOG_VERBOSE", LEVEL_VERBOSE},
        {"LOG_NOTICE", LEVEL_NOTICE},      {"LOG_WARNING", LEVEL_WARNING},
        {"REPL_NONE", REPLICATE_NONE},     {"REPL_AOF", REPLICATE_AOF},
        {"REPL_SLAVE", REPLICATE_REPLICA}, {"REPL_REPLICA", REPLICATE_REPLICA},
        {"REPL_ALL", REPLICATE_ALL},       {"REDIS_VERSION_NUM", 0x07000F},
    };
    luaL_register(lua, "redis", functions);
    for (size_t i = 0; i < sizeof(constants) / sizeof(constants[0]); i++) {
        lua_pushinteger(lua, constants[i].value);
        lua_setfield(lua, -2, constants[i].name);
    }
    lua_pushliteral(lua, "7.0.15");
    lua_setfield(lua, -2, "REDIS_VERSION");
}
