/* Converts between replies and Lua values, by Redis's rules. No metamethod runs here. */
#include "gateway/redis/script/libraries.h"

#include "base/assert.h"
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/long_reply.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SLOTS_PER_LEVEL = 6, WORK_PER_VALUE = 16, FORMAT_BYTES = 3 };

void script__wrap(lua_State *lua, const char *name)
{
    lua_createtable(lua, 0, 1);
    lua_insert(lua, -2);
    lua_setfield(lua, -2, name);
}

bool script__push_field(lua_State *lua, const char *name, int type)
{
    if (!lua_istable(lua, -1)) {
        return false;
    }
    lua_pushstring(lua, name);
    lua_rawget(lua, -2);
    if (lua_type(lua, -1) == type) {
        return true;
    }
    lua_pop(lua, 1);
    return false;
}

/* NOLINTBEGIN(misc-no-recursion): each level takes a slot of Lua's stack, which has 8,000. */

/* ---- from a reply ---- */

static void push_value(lua_State *lua, struct reader *reader);

static struct bytes get_line(struct reader *reader, size_t size)
{
    struct bytes line = get_bytes(reader, size);
    (void)get_bytes(reader, strlen("\r\n"));
    return line;
}

static void push_aggregate(lua_State *lua, struct reader *reader, uint8_t type, int count)
{
    luaL_checkstack(lua, SLOTS_PER_LEVEL, "reply");
    lua_createtable(lua, type == '*' ? count : 0, 0);
    for (int i = 1; i <= count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (type == '*') {
            lua_pushinteger(lua, i);
        } else {
            push_value(lua, reader);
        }
        if (type == '~') {
            lua_pushboolean(lua, true);
        } else {
            push_value(lua, reader);
        }
        lua_rawset(lua, -3);
    }
    if (type != '*') {
        script__wrap(lua, type == '~' ? "set" : "map");
    }
}

static void push_verbatim(lua_State *lua, struct bytes text)
{
    vm_push_bytes(lua, bytes_of(text.data, FORMAT_BYTES));
    script__wrap(lua, "format");
    vm_push_bytes(lua, bytes_of(text.data + FORMAT_BYTES + 1, text.size - FORMAT_BYTES - 1));
    lua_setfield(lua, -2, "string");
    script__wrap(lua, "verbatim_string");
}

static void push_value(lua_State *lua, struct reader *reader)
{
    uint8_t type = get_u8(reader);
    const uint8_t *end = memchr(reader->at, '\r', reader_left(reader));
    ASSERT(end != NULL);
    struct bytes line = get_line(reader, (size_t)(end - reader->at));
    fiber_work(WORK_PER_VALUE);
    if (type == '+' || type == '-') {
        vm_push_bytes(lua, line);
        script__wrap(lua, type == '+' ? "ok" : "err");
        return;
    }
    if (type == '_') {
        lua_pushnil(lua);
        return;
    }
    long long number = strtoll((const char *)line.data, NULL, 10);
    if (type == ',') {
        lua_pushnumber(lua, strtod((const char *)line.data, NULL));
        script__wrap(lua, "double");
    } else if (type == ':') {
        lua_pushnumber(lua, (double)number);
    } else if (number < 0) {
        lua_pushboolean(lua, false);
    } else if (type == '$') {
        vm_push_bytes(lua, get_line(reader, (size_t)number));
    } else if (type == '=') {
        push_verbatim(lua, get_line(reader, (size_t)number));
    } else {
        push_aggregate(lua, reader, type, (int)number);
    }
}

void script__push_reply(lua_State *lua, struct bytes encoded)
{
    struct reader reader = reader_of(encoded);
    push_value(lua, &reader);
}

/* ---- to a reply; these use the top value, and may leave more on the stack ---- */

static void write_line(lua_State *lua, struct reply *reply, char type)
{
    long_reply_text(reply, (char[]){type, '\0'}, bytes_of_string(lua_tostring(lua, -1)), true);
}

static void write_big_number(lua_State *lua, struct reply *reply)
{
    if (reply->resp3) {
        write_line(lua, reply, '(');
    } else {
        long_reply_bulk(reply, vm_check_bytes(lua, -1), true);
    }
}

static bool write_verbatim(lua_State *lua, struct reply *reply)
{
    int top = lua_gettop(lua);
    if (script__push_field(lua, "verbatim_string", LUA_TTABLE) &&
        script__push_field(lua, "format", LUA_TSTRING)) {
        char format[FORMAT_BYTES + 1];
        (void)snprintf(format, sizeof(format), "%-3.3s", lua_tostring(lua, -1));
        lua_pop(lua, 1);
        if (script__push_field(lua, "string", LUA_TSTRING)) {
            struct bytes text = vm_check_bytes(lua, -1);
            if (reply->resp3) {
                char header[32];
                (void)snprintf(header, sizeof(header), "=%zu\r\n%s:", FORMAT_BYTES + 1 + text.size,
                               format);
                long_reply_text(reply, header, text, false);
            } else {
                long_reply_bulk(reply, text, false);
            }
            return true;
        }
    }
    lua_settop(lua, top);
    return false;
}

static void write_keys(lua_State *lua, struct reply *reply, bool with_values)
{
    int table = lua_gettop(lua);
    size_t count = 0;
    for (lua_pushnil(lua); lua_next(lua, table) != 0; lua_pop(lua, 1)) {
        fiber_work(FIBER_ITEM_WORK);
        count++;
    }
    fiber_yield_if_due();
    (with_values ? reply_map : reply_set)(reply, count);
    for (lua_pushnil(lua); lua_next(lua, table) != 0; lua_settop(lua, table + 1), count--) {
        lua_pushvalue(lua, -2);
        script__pop_reply(lua, reply);
        if (with_values) {
            script__pop_reply(lua, reply);
        }
    }
    /* The collector may have removed entries of a weak table since they were counted. */
    for (size_t i = 0; i < (with_values ? 2 * count : count); i++) {
        reply_null(reply);
    }
}

static void write_array(lua_State *lua, struct reply *reply)
{
    int count = 0;
    for (lua_rawgeti(lua, -1, 1); !lua_isnil(lua, -1); lua_rawgeti(lua, -1, count + 1)) {
        lua_pop(lua, 1);
        fiber_work(FIBER_ITEM_WORK);
        count++;
    }
    lua_pop(lua, 1);
    fiber_work((size_t)count);
    reply_array(reply, (size_t)count);
    for (int i = 1; i <= count; i++) {
        lua_rawgeti(lua, -1, i);
        script__pop_reply(lua, reply);
    }
}

static void write_table(lua_State *lua, struct reply *reply)
{
    if (!lua_checkstack(lua, SLOTS_PER_LEVEL) || !vm_reserve_stack(vm_of(lua), 0)) {
        reply_error(reply, "ERR reached lua stack limit");
    } else if (script__push_field(lua, "err", LUA_TSTRING)) {
        write_line(lua, reply, '-');
    } else if (script__push_field(lua, "ok", LUA_TSTRING)) {
        write_line(lua, reply, '+');
    } else if (script__push_field(lua, "double", LUA_TNUMBER)) {
        reply_double(reply, lua_tonumber(lua, -1));
    } else if (script__push_field(lua, "big_number", LUA_TSTRING)) {
        write_big_number(lua, reply);
    } else if (write_verbatim(lua, reply)) {
        return;
    } else if (script__push_field(lua, "map", LUA_TTABLE)) {
        write_keys(lua, reply, true);
    } else if (script__push_field(lua, "set", LUA_TTABLE)) {
        write_keys(lua, reply, false);
    } else {
        write_array(lua, reply);
    }
}

static void write_boolean(lua_State *lua, struct reply *reply)
{
    bool value = lua_toboolean(lua, -1);
    bool script_resp3 = vm_of(lua)->reply.resp3;
    if (script_resp3 && reply->resp3) {
        reply_raw(reply, bytes_of_string(value ? "#t\r\n" : "#f\r\n"));
    } else if (script_resp3 || value) {
        reply_integer(reply, value);
    } else {
        reply_null(reply);
    }
}

void script__pop_reply(lua_State *lua, struct reply *reply)
{
    int top = lua_gettop(lua);
    size_t start = reply->buf.size;
    switch (lua_type(lua, top)) {
    case LUA_TSTRING:
        long_reply_bulk(reply, vm_check_bytes(lua, top), false);
        break;
    case LUA_TNUMBER:
        reply_integer(reply, vm_integer_of(lua_tonumber(lua, top)));
        break;
    case LUA_TBOOLEAN:
        write_boolean(lua, reply);
        break;
    case LUA_TTABLE:
        write_table(lua, reply);
        break;
    default:
        reply_null(reply);
    }
    lua_settop(lua, top - 1);
    fiber_work(reply->buf.size - start);
}

/* NOLINTEND(misc-no-recursion) */
