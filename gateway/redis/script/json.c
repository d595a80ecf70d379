/* Puts lua-cjson under a script's limits. The library allocates with malloc, counts bytes in an int
 * and cannot be aborted, so the wrappers charge an upper bound of a call's cost before they make it.
 *
 * A wrapper's upvalues are the library's function and the library's table. */
#include "gateway/redis/script/libraries.h"

#include "base/min_max.h"

#include <ctype.h>
#include <lua-cjson.h>
#include <math.h>
#include <string.h>

enum {
    TEXT_BYTES_MAX = 128 * 1024 * 1024,
    RESERVED_PER_STRING_BYTE = 6, /* by the library, for the longest escape */
    LEVEL_STACK_BYTES = 256,      /* of the library's recursion */
    /* With the separator. */
    ENCODED_VALUE_BYTES = 9,
    ENCODED_NUMBER_BYTES = 22,
    ENCODED_STRING_BYTES = 3,
    SHORT_INTEGER_MAX = 9999999,
    /* In Lua, with malloc's overhead. Tables grow by doubling, and are copied when they do. */
    DECODED_TABLE_BYTES = 112,
    DECODED_ELEMENT_BYTES = 32,
    DECODED_MEMBER_BYTES = 88, /* in addition to that */
    DECODED_STRING_BYTES = 64,
    SEEN_STRING_COUNT = 64,
};

struct estimate {
    size_t bytes;
    size_t string_bytes_max;
    size_t depth;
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
    vm_require_memory(vm_of(lua), 2 * bytes); /* the library's buffer, and Lua's strings */
    if (bytes > TEXT_BYTES_MAX) {
        luaL_error(lua, "JSON text is limited to %d MiB", TEXT_BYTES_MAX >> 20);
    }
}

/* ---- encoding ---- */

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

static size_t encoded_size(lua_State *lua, struct estimate *estimate, int index)
{
    if (lua_type(lua, index) == LUA_TSTRING) {
        struct bytes text = vm_check_bytes(lua, index);
        estimate->string_bytes_max = max_of(estimate->string_bytes_max, text.size);
        return ENCODED_STRING_BYTES + escaped_size(text);
    }
    double number = lua_tonumber(lua, index); /* 0 for other types */
    bool is_short = fabs(number) <= SHORT_INTEGER_MAX && floor(number) == number;
    return is_short ? ENCODED_VALUE_BYTES : ENCODED_NUMBER_BYTES;
}

static void add_text(lua_State *lua, struct estimate *estimate, size_t bytes)
{
    estimate->bytes += bytes;
    fiber_work(bytes);
    check_text_size(lua, estimate->bytes);
}

/* NOLINTNEXTLINE(misc-no-recursion): vm_reserve_stack bounds the depth. */
static void estimate_text(lua_State *lua, struct estimate *estimate, int depth)
{
    add_text(lua, estimate, encoded_size(lua, estimate, -1));
    if (!lua_istable(lua, -1)) {
        return;
    }
    if (depth > estimate->depth_max || !lua_checkstack(lua, LUA_MINSTACK) ||
        !vm_reserve_stack(vm_of(lua), 0)) {
        luaL_error(lua, "Cannot serialise, excessive nesting (%d)", depth);
    }
    estimate->depth = max_of(estimate->depth, (size_t)depth);
    double count = 0;
    double length = 0;
    size_t key_bytes = 0;
    bool has_names = false;
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1)) {
        double key = lua_type(lua, -2) == LUA_TNUMBER ? lua_tonumber(lua, -2) : 0;
        bool is_index = key >= 1 && key <= INT32_MAX && floor(key) == key;
        count++;
        length = is_index ? fmax(length, key) : length;
        has_names |= !is_index;
        key_bytes += encoded_size(lua, estimate, -2) + (key != 0 ? strlen("\"\"") : 0);
        estimate_text(lua, estimate, depth + 1);
    }
    fiber_yield_if_due();
    if (has_names || length > count) { /* it may become an object */
        add_text(lua, estimate, key_bytes);
    }
    bool fills_gaps = estimate->sparse_ratio == 0 || length <= count * estimate->sparse_ratio ||
                      length <= estimate->sparse_safe;
    if (fills_gaps && length > count) {
        add_text(lua, estimate, (size_t)(length - count) * strlen("null,"));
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
    if (!vm_reserve_stack(vm_of(lua), estimate.depth * LEVEL_STACK_BYTES)) {
        return luaL_error(lua, "Cannot serialise, excessive nesting (%d)", (int)estimate.depth);
    }
    check_text_size(lua, estimate.bytes);
    /* The buffer grows by doubling, and the library exits if that fails. */
    size_t reserved = estimate.bytes + RESERVED_PER_STRING_BYTE * estimate.string_bytes_max;
    vm_require_address_space(vm_of(lua), 2 * reserved + estimate.bytes);
    /* Lua does not count the library's buffer, so it must not outlive the call. */
    lua_getfield(lua, lua_upvalueindex(2), "encode_keep_buffer");
    lua_pushboolean(lua, false);
    lua_call(lua, 1, 0);
    return call_library(lua, estimate.bytes);
}

/* ---- decoding ---- */

/* Skips the string whose quote is at *at, and returns its cost. Lua stores equal strings once, so a
 * recent one, such as a repeated key, is free. */
static size_t skip_string(struct bytes text, size_t *at, struct bytes seen[SEEN_STRING_COUNT])
{
    size_t start = *at + 1;
    size_t end = start;
    size_t hash = 0;
    for (; end < text.size && text.data[end] != '"'; end += text.data[end] == '\\' ? 2 : 1) {
        fiber_work(1);
        hash = hash * 31 + text.data[end];
    }
    *at = min_of(end, text.size);
    struct bytes string = bytes_of(text.data + start, *at - start);
    bool is_new = !bytes_equal(seen[hash % SEEN_STRING_COUNT], string);
    seen[hash % SEEN_STRING_COUNT] = string;
    return is_new ? DECODED_STRING_BYTES + string.size : 0;
}

static int decode(lua_State *lua)
{
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    struct bytes text = vm_check_bytes(lua, 1);
    check_text_size(lua, text.size);
    lua_getfield(lua, lua_upvalueindex(2), "decode_max_depth");
    lua_call(lua, 0, 1);
    size_t depth_max = (size_t)lua_tointeger(lua, -1);
    lua_pop(lua, 1);
    struct bytes seen[SEEN_STRING_COUNT] = {0};
    size_t bytes = text.size; /* the library's buffer */
    size_t depth = 0;
    size_t deepest = 0;
    for (size_t i = 0; i < text.size && depth <= depth_max; i++) {
        fiber_work(1);
        uint8_t character = text.data[i];
        if (character == '"') {
            bytes += skip_string(text, &i, seen);
        } else if (character == '[' || character == '{') {
            bytes += DECODED_TABLE_BYTES;
            depth++;
            deepest = max_of(deepest, depth);
        } else if (character == ']' || character == '}') {
            depth -= depth > 0;
        } else if (character == ',' || character == ':') {
            bytes += character == ',' ? DECODED_ELEMENT_BYTES : DECODED_MEMBER_BYTES;
        }
    }
    if (!vm_reserve_stack(vm_of(lua), deepest * LEVEL_STACK_BYTES)) {
        return luaL_error(lua, "Found too many nested data structures (%d)", (int)deepest);
    }
    vm_require_memory(vm_of(lua), bytes);
    return call_library(lua, text.size);
}

/* ---- instances ---- */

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
