/* Keeps the scripts that use a state apart, since they may belong to different users.
 *
 * A script never gets a reference to a table that outlives it. It sees the globals and each library
 * through a proxy, an empty table whose metatable forwards reads and refuses writes. The registry maps
 * each proxy to its table, and the functions that bypass metatables consult it. */
#include "gateway/redis/script/libraries.h"

#include <lua-bitop.h>
#include <lualib.h>

#define RESTRICTED_GLOBALS "restricted globals" /* in the registry */

enum {
    SOURCE_BYTES_MAX = 32 * 1024 * 1024,
    SOURCE_CHUNK_BYTES = 256,
    WORK_PER_SOURCE_BYTE = 64,
};

void sandbox_replace(lua_State *lua, const char *library, const luaL_Reg *functions)
{
    lua_getglobal(lua, library);
    for (; functions->name != NULL; functions++) {
        lua_getfield(lua, -1, functions->name);
        lua_pushcclosure(lua, functions->func, 1);
        lua_setfield(lua, -2, functions->name);
    }
    lua_pop(lua, 1);
}

int sandbox_call_original(lua_State *lua)
{
    return lua_tocfunction(lua, lua_upvalueindex(1))(lua);
}

/* ---- proxies ---- */

static int refuse_write(lua_State *lua)
{
    return luaL_error(lua, "Attempt to modify a readonly table");
}

static int refuse_missing_global(lua_State *lua)
{
    return luaL_error(lua, "Script attempted to access nonexistent global variable '%s'",
                      luaL_checkstring(lua, 2));
}

/* Replaces the top table with a proxy. For it, getmetatable returns the value at index 1. */
static void make_proxy(lua_State *lua)
{
    lua_newtable(lua);
    lua_pushvalue(lua, -2);
    script__wrap(lua, "__index");
    lua_pushcfunction(lua, refuse_write);
    lua_setfield(lua, -2, "__newindex");
    lua_pushvalue(lua, -2);
    lua_pushvalue(lua, -4);
    lua_rawset(lua, LUA_REGISTRYINDEX);
    lua_pushvalue(lua, -2);
    lua_replace(lua, -4);
    lua_pushvalue(lua, 1);
    lua_setfield(lua, -2, "__metatable");
    lua_setmetatable(lua, -2);
    lua_pop(lua, 1);
}

/* If the first argument is a proxy, replaces it with its table. */
static bool resolve_proxy(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    lua_pushvalue(lua, 1);
    lua_rawget(lua, LUA_REGISTRYINDEX);
    if (lua_isnil(lua, -1)) {
        lua_pop(lua, 1);
        return false;
    }
    lua_replace(lua, 1);
    return true;
}

void sandbox_check_writable(lua_State *lua)
{
    if (resolve_proxy(lua)) {
        refuse_write(lua);
    }
}

void sandbox_set_global(lua_State *lua, const char *name)
{
    lua_pushvalue(lua, LUA_GLOBALSINDEX);
    lua_rawget(lua, LUA_REGISTRYINDEX);
    lua_insert(lua, -2);
    lua_setfield(lua, -2, name);
    lua_pop(lua, 1);
}

void sandbox_push_global(lua_State *lua, const char *name)
{
    lua_pushvalue(lua, LUA_GLOBALSINDEX);
    lua_rawget(lua, LUA_REGISTRYINDEX);
    if (lua_istable(lua, -1)) {
        lua_pushstring(lua, name);
        lua_rawget(lua, -2);
        lua_remove(lua, -2);
    }
}

void sandbox_restrict_globals(lua_State *lua, bool is_restricted)
{
    lua_getmetatable(lua, LUA_GLOBALSINDEX);
    if (is_restricted) {
        lua_pushliteral(lua, RESTRICTED_GLOBALS);
    } else {
        lua_pushvalue(lua, LUA_GLOBALSINDEX);
    }
    lua_rawget(lua, LUA_REGISTRYINDEX);
    lua_setfield(lua, -2, "__index");
    lua_pop(lua, 1);
}

static int raw_write(lua_State *lua)
{
    sandbox_check_writable(lua);
    return sandbox_call_original(lua);
}

static int raw_read(lua_State *lua)
{
    resolve_proxy(lua);
    return sandbox_call_original(lua);
}

static int base_pairs(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    lua_getglobal(lua, "next");
    lua_pushvalue(lua, 1);
    lua_pushnil(lua);
    return 3;
}

/* ---- compiling ---- */

/* Some sources take quadratic time to compile. Small chunks keep the time limit in force. */
static const char *read_chunk(lua_State *lua, void *context, size_t *size)
{
    (void)lua;
    struct bytes *rest = context;
    const char *chunk = (const char *)rest->data;
    *size = rest->size < SOURCE_CHUNK_BYTES ? rest->size : SOURCE_CHUNK_BYTES;
    if (*size > 0) {
        *rest = bytes_of(chunk + *size, rest->size - *size);
        fiber_work(*size * WORK_PER_SOURCE_BYTE);
    }
    return chunk;
}

bool sandbox_compile(lua_State *lua, struct bytes source, const char *name)
{
    if (source.size > SOURCE_BYTES_MAX) {
        lua_pushfstring(lua, "the source is larger than %d MiB", SOURCE_BYTES_MAX >> 20);
        return false;
    }
    if (source.size > 0 && source.data[0] == LUA_SIGNATURE[0]) {
        lua_pushliteral(lua, "bytecode is not allowed");
        return false;
    }
    lua_pushstring(lua, name); /* the parser does not protect the name from the collector */
    int status = lua_load(lua, read_chunk, &source, name);
    lua_remove(lua, -2);
    return status == 0;
}

static int return_compiled(lua_State *lua, struct bytes source, const char *default_name)
{
    if (sandbox_compile(lua, source, luaL_optstring(lua, 2, default_name))) {
        return 1;
    }
    lua_pushnil(lua);
    lua_insert(lua, -2);
    return 2;
}

static int base_loadstring(lua_State *lua)
{
    struct bytes source = vm_check_bytes(lua, 1);
    return return_compiled(lua, source, (const char *)source.data);
}

/* Reads the whole source first, so that no script code runs inside the parser. */
static int base_load(lua_State *lua)
{
    luaL_Buffer source;
    luaL_checktype(lua, 1, LUA_TFUNCTION);
    lua_settop(lua, 2);
    luaL_buffinit(lua, &source);
    for (;;) {
        lua_pushvalue(lua, 1);
        lua_call(lua, 0, 1);
        if (lua_isnil(lua, -1) || vm_check_bytes(lua, -1).size == 0) {
            break;
        }
        luaL_addvalue(&source);
    }
    lua_pop(lua, 1);
    luaL_pushresult(&source);
    return return_compiled(lua, vm_check_bytes(lua, -1), "=(load)");
}

/* ---- setup ---- */

static void open_libraries(lua_State *lua)
{
    static const lua_CFunction openers[] = {luaopen_base, luaopen_table, luaopen_string,
                                            luaopen_math, luaopen_bit};
    /* newproxy would let a script leave a finalizer behind. */
    static const char *const removed[] = {"dofile",  "loadfile", "print",
                                          "getfenv", "setfenv",  "newproxy"};
    static const luaL_Reg replaced[] = {
        {"rawset", raw_write}, {"setmetatable", raw_write},
        {"rawget", raw_read},  {"next", raw_read},
        {"pairs", base_pairs}, {"loadstring", base_loadstring},
        {"load", base_load},   {NULL, NULL},
    };
    for (size_t i = 0; i < sizeof(openers) / sizeof(openers[0]); i++) {
        lua_pushcfunction(lua, openers[i]);
        lua_call(lua, 0, 0);
    }
    for (size_t i = 0; i < sizeof(removed) / sizeof(removed[0]); i++) {
        lua_pushnil(lua);
        lua_setglobal(lua, removed[i]);
    }
    sandbox_replace(lua, "_G", replaced);
    script__guard_standard(lua);
    script__open_patterns(lua);
    script__open_redis(lua);
    script__open_cjson(lua);
    script__open_cmsgpack(lua);
    script__open_struct(lua);
    lua_settop(lua, 0);
}

/* Valkey calls the API "server". The table of globals is at `index`. */
static void alias_api(lua_State *lua, int index)
{
    lua_getfield(lua, index, "redis");
    lua_setfield(lua, index, "server");
}

static void add_restricted_globals(lua_State *lua, int metatable)
{
    script__push_registration_api(lua);
    lua_pushvalue(lua, metatable);
    lua_setmetatable(lua, -2);
    make_proxy(lua);
    script__wrap(lua, "redis");
    alias_api(lua, lua_gettop(lua));
    lua_pushvalue(lua, metatable);
    lua_setmetatable(lua, -2);
    lua_setfield(lua, LUA_REGISTRYINDEX, RESTRICTED_GLOBALS);
}

void sandbox_open(lua_State *lua)
{
    open_libraries(lua);
    lua_newtable(lua);
    make_proxy(lua); /* an empty one at index 1, which is its own visible metatable */

    for (lua_pushnil(lua); lua_next(lua, LUA_GLOBALSINDEX) != 0; lua_settop(lua, 2)) {
        if (lua_istable(lua, -1)) {
            make_proxy(lua);
            lua_setglobal(lua, lua_tostring(lua, 2));
        }
    }

    alias_api(lua, LUA_GLOBALSINDEX);

    lua_pushliteral(lua, "");
    lua_getmetatable(lua, -1);
    lua_getglobal(lua, "string");
    script__wrap(lua, "__index");
    make_proxy(lua);
    lua_setfield(lua, -2, "__metatable");

    lua_pushcfunction(lua, refuse_missing_global);
    script__wrap(lua, "__index");
    add_restricted_globals(lua, lua_gettop(lua));
    lua_setmetatable(lua, LUA_GLOBALSINDEX);
    lua_getglobal(lua, "_G");
    lua_replace(lua, LUA_GLOBALSINDEX);
    lua_settop(lua, 0);
}
