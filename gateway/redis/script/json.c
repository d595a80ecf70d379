/* Puts lua-cjson under a script's limits. The library allocates with malloc, counts bytes in an int
 * and cannot be aborted, so the wrappers estimate the cost of a call before they make it.
 *
 * A wrapper's upvalues are the library's function and the library's table. */
#include "gateway/redis/script/libraries.h"

#include <ctype.h>
#include <lua-cjson.h>
#include <string.h>

enum {
    TEXT_BYTES_MAX = 128 * 1024 * 1024, /* the library reserves 6 times the size of a string */
    ENCODED_VALUE_BYTES = 8,
    DECODED_VALUE_BYTES = 16,
    DECODED_TABLE_BYTES = 64,
};

struct estimate {
    size_t bytes;
    lua_Integer depth_max;
    double sparse_ratio;
    double sparse_safe;
};

static int call_library(lua_State *lua, size_t text_bytes)
{
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_insert(lua, 1);
    int status = vm_call_unabortable(lua, text_bytes);
    return status == 0 ? lua_gettop(lua) : luaL_error(lua, "%s", lua_tostring(lua, -1));
}

static void check_text_size(lua_State *lua, size_t bytes)
{
    vm_require_memory(vm_of(lua), bytes);
    if (bytes > TEXT_BYTES_MAX) {
        luaL_error(lua, "JSON text is limited to %d MiB", TEXT_BYTES_MAX >> 20);
    }
}

static size_t escaped_size(struct bytes text)
{
    size_t size = text.size;
    for (size_t i = 0; i < text.size; i++) {
        fiber_work(1);
        uint8_t byte = text.data[i];
        if (byte == '"' || byte == '\\' || byte == '/' || byte == '\n' || byte == '\r' ||
            byte == '\t') {
            size++;
        } else if (iscntrl(byte)) {
            size += strlen("u0000");
        }
    }
    return size;
}

static void add_value(lua_State *lua, struct estimate *estimate, int index)
{
    size_t bytes = ENCODED_VALUE_BYTES;
    if (lua_type(lua, index) == LUA_TSTRING) {
        bytes += escaped_size(vm_check_bytes(lua, index));
    }
    estimate->bytes += bytes;
    fiber_work(bytes);
    check_text_size(lua, estimate->bytes);
}

/* NOLINTNEXTLINE(misc-no-recursion): each level takes slots of Lua's stack, which has 8,000. */
static void estimate_text(lua_State *lua, struct estimate *estimate, int depth)
{
    add_value(lua, estimate, -1);
    if (!lua_istable(lua, -1)) {
        return;
    }
    if (depth > estimate->depth_max || !lua_checkstack(lua, LUA_MINSTACK)) {
        luaL_error(lua, "Cannot serialise, excessive nesting (%d)", depth);
    }
    double count = 0;
    double length = 0;
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1)) {
        count++;
        if (lua_type(lua, -2) != LUA_TNUMBER) {
            add_value(lua, estimate, -2);
        } else if (lua_tonumber(lua, -2) > length && lua_tonumber(lua, -2) <= INT32_MAX) {
            length = lua_tonumber(lua, -2);
        }
        estimate_text(lua, estimate, depth + 1);
    }
    fiber_yield_if_due();
    bool fills_gaps = estimate->sparse_ratio == 0 || length <= count * estimate->sparse_ratio ||
                      length <= estimate->sparse_safe;
    if (fills_gaps && length > count) {
        estimate->bytes += (size_t)(length - count) * strlen("null,");
        check_text_size(lua, estimate->bytes);
    }
}

static int encode(lua_State *lua)
{
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    lua_getfield(lua, lua_upvalueindex(2), "encode_max_depth");
    lua_call(lua, 0, 1);
    lua_getfield(lua, lua_upvalueindex(2), "encode_sparse_array");
    lua_call(lua, 0, 3);
    struct estimate estimate = {.depth_max = lua_tointeger(lua, 2),
                                .sparse_ratio = lua_tonumber(lua, -2),
                                .sparse_safe = lua_tonumber(lua, -1)};
    lua_settop(lua, 1);
    estimate_text(lua, &estimate, 1);
    /* Lua does not count the library's buffer, so it must not outlive the call. */
    lua_getfield(lua, lua_upvalueindex(2), "encode_keep_buffer");
    lua_pushboolean(lua, false);
    lua_call(lua, 1, 0);
    return call_library(lua, estimate.bytes);
}

static int decode(lua_State *lua)
{
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    struct bytes text = vm_check_bytes(lua, 1);
    check_text_size(lua, text.size);
    size_t bytes = text.size;
    bool quoted = false;
    for (size_t i = 0; i < text.size; i++) {
        fiber_work(1);
        uint8_t character = text.data[i];
        if (character == '"') {
            quoted = !quoted;
        } else if (quoted) {
            i += character == '\\';
        } else if (character == '[' || character == '{') {
            bytes += DECODED_TABLE_BYTES;
        } else if (character == ',' || character == ':') {
            bytes += DECODED_VALUE_BYTES;
        }
    }
    vm_require_memory(vm_of(lua), bytes);
    return call_library(lua, text.size);
}

static int configure(lua_State *lua)
{
    vm_of(lua)->tainted |= lua_gettop(lua) > 0;
    return call_library(lua, 0);
}

static int new_instance(lua_State *lua);

static lua_CFunction wrapper_of(const char *name)
{
    if (strcmp(name, "new") == 0) {
        return new_instance;
    }
    if (strcmp(name, "encode") == 0) {
        return encode;
    }
    return strcmp(name, "decode") == 0 ? decode : configure;
}

/* Pushes a table of wrappers for the top table. */
static void wrap_instance(lua_State *lua)
{
    int instance = lua_gettop(lua);
    lua_newtable(lua);
    for (lua_pushnil(lua); lua_next(lua, instance) != 0;) {
        const char *name = lua_tostring(lua, -2);
        if (lua_isfunction(lua, -1)) {
            lua_pushvalue(lua, instance);
            lua_pushcclosure(lua, wrapper_of(name), 2);
        }
        lua_setfield(lua, instance + 1, name);
    }
}

static int new_instance(lua_State *lua)
{
    call_library(lua, 0);
    wrap_instance(lua);
    return 1;
}

void script__open_cjson(lua_State *lua)
{
    lua_pushcfunction(lua, luaopen_cjson);
    lua_call(lua, 0, 1);
    wrap_instance(lua);
    lua_setglobal(lua, "cjson");
}
