/* Replaces the standard functions that could run for long without a hook, overflow an integer, or
 * keep state between scripts. */
#include "gateway/redis/script/libraries.h"

#include <limits.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

enum { COLLECTED_AT_ONCE_BYTES_MAX = 4 * 1024 * 1024 };

/* Lua's `<` calls this for each NUL in a string, so one instruction could otherwise take seconds.
 * The gateway always has the "C" locale. */
/* NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): libc's are reserved. */
__attribute__((visibility("default"))) int strcoll(const char *left, const char *right)
{
    fiber_work(FIBER_ITEM_WORK);
    return strcmp(left, right);
}

/* As in Redis, pcall returns the message of a failed redis.call instead of its table. */
static int base_pcall(lua_State *lua)
{
    int count = sandbox_call_original(lua);
    if (!lua_toboolean(lua, 1) && script__push_field(lua, "err", LUA_TSTRING)) {
        lua_replace(lua, -2);
    }
    return count;
}

static int base_unpack(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    int64_t first = luaL_optint(lua, 2, 1);
    int64_t count = luaL_optint(lua, 3, (lua_Integer)lua_objlen(lua, 1)) - first + 1;
    if (count <= 0) {
        return 0;
    }
    if (count > LUAI_MAXCSTACK || !lua_checkstack(lua, (int)count)) {
        return luaL_error(lua, "too many results to unpack");
    }
    for (int64_t i = first; i < first + count; i++) {
        if (i > 0) {
            lua_rawgeti(lua, 1, (int)i);
        } else { /* lua_rawgeti overflows at INT_MIN */
            lua_pushinteger(lua, i);
            lua_rawget(lua, 1);
        }
    }
    return (int)count;
}

static int base_collectgarbage(lua_State *lua)
{
    const char *option = luaL_optstring(lua, 1, "collect");
    if (strcmp(option, "collect") == 0) {
        vm_collect(lua);
        lua_pushinteger(lua, 0);
        return 1;
    }
    if (strcmp(option, "count") != 0) {
        struct vm *vm = vm_of(lua);
        vm->tainted = true;
        vm->attached_bytes_max = COLLECTED_AT_ONCE_BYTES_MAX; /* a step may now be a whole cycle */
        vm_enter_lua(vm);
    }
    return sandbox_call_original(lua);
}

static int string_rep(lua_State *lua)
{
    if (vm_check_bytes(lua, 1).size == 0) {
        (void)luaL_checkinteger(lua, 2);
        lua_settop(lua, 1);
        return 1;
    }
    return sandbox_call_original(lua);
}

/* A table with a few dozen keys can have a length of billions. */
static int writable_length(lua_State *lua)
{
    sandbox_check_writable(lua);
    size_t length = lua_objlen(lua, 1);
    luaL_argcheck(lua, length < INT_MAX / 2, 1, "array too big");
    return (int)length;
}

static void move_element(lua_State *lua, int from, int to)
{
    fiber_work(1);
    lua_rawgeti(lua, 1, from);
    lua_rawseti(lua, 1, to);
}

static int table_insert(lua_State *lua)
{
    int end = writable_length(lua) + 1;
    if (lua_gettop(lua) != 2 && lua_gettop(lua) != 3) {
        return luaL_error(lua, "wrong number of arguments to 'insert'");
    }
    int position = lua_gettop(lua) == 3 ? luaL_checkint(lua, 2) : end;
    for (int i = end; i > position; i--) {
        move_element(lua, i - 1, i);
    }
    lua_rawseti(lua, 1, position);
    return 0;
}

static int table_remove(lua_State *lua)
{
    int length = writable_length(lua);
    int position = luaL_optint(lua, 2, length);
    if (position < 1 || position > length) {
        return 0;
    }
    lua_rawgeti(lua, 1, position);
    for (int i = position; i <= length; i++) {
        move_element(lua, i + 1, i);
    }
    return 1;
}

/* Empty elements cause no allocation, and thus no yield. */
static int table_concat(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    int64_t first = luaL_optint(lua, 3, 1);
    int64_t last = luaL_optint(lua, 4, (lua_Integer)lua_objlen(lua, 1));
    vm_expect_work(vm_of(lua), last > first ? (size_t)(last - first) : 0);
    return sandbox_call_original(lua);
}

static int table_maxn(lua_State *lua)
{
    double largest = 0;
    luaL_checktype(lua, 1, LUA_TTABLE);
    for (lua_pushnil(lua); lua_next(lua, 1) != 0; lua_pop(lua, 1)) {
        fiber_work(FIBER_ITEM_WORK);
        largest = lua_type(lua, -2) == LUA_TNUMBER ? fmax(largest, lua_tonumber(lua, -2)) : largest;
    }
    lua_pushnumber(lua, largest);
    return 1;
}

static int is_less(lua_State *lua)
{
    lua_pushboolean(lua, lua_lessthan(lua, 1, 2));
    return 1;
}

static int table_sort(lua_State *lua)
{
    writable_length(lua);
    if (lua_isnoneornil(lua, 2)) {
        lua_settop(lua, 1);
        lua_pushcfunction(lua, is_less); /* calling it runs the hook */
    }
    return sandbox_call_original(lua);
}

/* Redis also uses rand48, so a seed gives the same numbers. */
static int math_random(lua_State *lua)
{
    int count = lua_gettop(lua);
    double value = (double)(nrand48(vm_of(lua)->random) % INT32_MAX) / INT32_MAX;
    if (count > 2) {
        return luaL_error(lua, "wrong number of arguments");
    }
    if (count > 0) {
        double low = count == 2 ? luaL_checkint(lua, 1) : 1;
        double high = luaL_checkint(lua, count);
        luaL_argcheck(lua, low <= high, count, "interval is empty");
        value = low + floor(value * (high - low + 1));
    }
    lua_pushnumber(lua, value);
    return 1;
}

static int math_randomseed(lua_State *lua)
{
    uint32_t seed = (uint32_t)luaL_checkinteger(lua, 1);
    const unsigned short state[] = {0x330E, (uint16_t)seed, (uint16_t)(seed >> 16)}; /* srand48 */
    memcpy(vm_of(lua)->random, state, sizeof(state));
    return 0;
}

/* The library negates a negative width, which overflows at INT32_MIN. */
static int bit_tohex(lua_State *lua)
{
    if (!lua_isnone(lua, 2)) {
        lua_pushnumber(lua, fmax(-8, fmin(8, luaL_checknumber(lua, 2))));
        lua_replace(lua, 2);
    }
    return sandbox_call_original(lua);
}

void script__guard_standard(lua_State *lua)
{
    static const luaL_Reg base[] = {{"pcall", base_pcall},
                                    {"unpack", base_unpack},
                                    {"collectgarbage", base_collectgarbage},
                                    {0}};
    static const luaL_Reg string[] = {{"rep", string_rep}, {0}};
    static const luaL_Reg table[] = {{"insert", table_insert}, {"remove", table_remove},
                                     {"sort", table_sort},     {"concat", table_concat},
                                     {"maxn", table_maxn},     {0}};
    static const luaL_Reg math[] = {{"random", math_random}, {"randomseed", math_randomseed}, {0}};
    static const luaL_Reg bit[] = {{"tohex", bit_tohex}, {0}};
    sandbox_replace(lua, "_G", base);
    sandbox_replace(lua, "string", string);
    sandbox_replace(lua, "table", table);
    sandbox_replace(lua, "math", math);
    sandbox_replace(lua, "bit", bit);
}
