#include "gateway/redis/script/invoke.h"

#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/script/libraries.h"

#include <string.h>

enum { FIRST_KEY = 3 };

const char *const script_flag_names[SCRIPT_FLAG_COUNT] = {"no-writes", "allow-oom", "allow-stale",
                                                          "no-cluster", "allow-cross-slot-keys"};

uint32_t script_flag_of(struct bytes name, bool matches_case)
{
    for (size_t i = 0; i < SCRIPT_FLAG_COUNT; i++) {
        if (matches_case ? bytes_equal(name, bytes_of_string(script_flag_names[i]))
                         : argument_is(name, script_flag_names[i])) {
            return 1U << i;
        }
    }
    return 0;
}

bool invoke_parse_key_count(struct call *call, const char *not_integer, size_t *out)
{
    int64_t count = 0;
    if (!call_integer_between(call, 2, INT64_MIN, INT64_MAX, not_integer, &count)) {
        return false;
    }
    if (count < 0 || (size_t)count > call->argc - FIRST_KEY) {
        reply_error(call->reply, "ERR Number of keys can't be %s",
                    count < 0 ? "negative" : "greater than number of args");
        return false;
    }
    *out = (size_t)count;
    return true;
}

static void push_array(lua_State *lua, const struct bytes *items, size_t count)
{
    lua_createtable(lua, (int)count, 0);
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        vm_push_bytes(lua, items[i]);
        lua_rawseti(lua, -2, (int)i + 1);
    }
}

void invoke_push_arguments(lua_State *lua, const struct call *call, size_t key_count)
{
    push_array(lua, call->argv + FIRST_KEY, key_count);
    push_array(lua, call->argv + FIRST_KEY + key_count, call->argc - FIRST_KEY - key_count);
}

/* The error handler. It returns {err = message with location}. Its upvalue is the script's name. */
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
                            lua_tostring(lua, lua_upvalueindex(1)), frame.source,
                            frame.currentline);
            break;
        }
    }
    script__wrap(lua, "err");
    return 1;
}

void invoke_and_reply(struct vm *vm, const char *name, int argument_count, struct reply *reply)
{
    lua_State *lua = vm->lua;
    lua_pushstring(lua, name);
    lua_pushcclosure(lua, describe_error, 1);
    int handler = lua_gettop(lua) - argument_count - 1;
    lua_insert(lua, handler);
    int status = lua_pcall(lua, argument_count, 1, handler);
    vm_leave_lua(vm);
    if (status != 0 && lua_isstring(lua, -1)) { /* the handler could not run */
        reply_error(reply, "ERR Error running script %s, %.100s", name, lua_tostring(lua, -1));
    } else {
        script__pop_reply(lua, reply);
    }
}
