/* The `cmsgpack` library: MessagePack without extension types. */
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/script/libraries.h"

#include <string.h>

enum {
    PACK_DEPTH_MAX = 16, /* as in Redis, a deeper table becomes nil */
    KEPT_BUFFER_BYTES_MAX = 64 * 1024,
};

/* The tags of the wider forms of a type follow that of its narrowest. */
enum {
    TAG_FIXMAP = 0x80,
    TAG_FIXARRAY = 0x90,
    TAG_FIXSTR = 0xA0,
    TAG_NIL = 0xC0,
    TAG_FALSE = 0xC2,
    TAG_TRUE = 0xC3,
    TAG_BIN8 = 0xC4,
    TAG_EXT8 = 0xC7,
    TAG_FLOAT32 = 0xCA,
    TAG_FLOAT64 = 0xCB,
    TAG_UINT8 = 0xCC,
    TAG_INT8 = 0xD0,
    TAG_FIXEXT1 = 0xD4,
    TAG_STR8 = 0xD9,
    TAG_ARRAY16 = 0xDC,
    TAG_MAP16 = 0xDE,
    TAG_NEGATIVE = 0xE0,
};

union single {
    float number;
    uint32_t bits;
};

union wide {
    double number;
    uint64_t bits;
};

/* NOLINTBEGIN(misc-no-recursion): PACK_DEPTH_MAX and vm_reserve_stack bound the depth. */

/* ---- packing ---- */

static void emit(struct vm *vm, struct bytes bytes)
{
    vm_expect_work(vm, bytes.size);
    vm_require_memory(vm, bytes.size);
    buf_append_bytes(&vm->buffer, bytes);
}

static void emit_tag(struct vm *vm, uint64_t tag, uint64_t value, size_t width)
{
    uint8_t encoded[1 + sizeof(value)];
    store_u64_be(encoded + 1, value);
    encoded[sizeof(value) - width] = (uint8_t)tag;
    emit(vm, bytes_of(encoded + sizeof(value) - width, 1 + width));
}

/* Starts with the form of `tag` and `width`, and widens it until the value fits. */
static void emit_narrowest(struct vm *vm, uint64_t tag, int64_t value, size_t width)
{
    uint64_t significant = value < 0 ? ~(uint64_t)value << 1 : (uint64_t)value;
    for (; width < sizeof(value) && significant >> (8 * width) != 0; width *= 2) {
        tag++;
    }
    emit_tag(vm, tag, (uint64_t)value, width);
}

static void pack_number(struct vm *vm, double number)
{
    int64_t integer = vm_integer_of(number);
    if ((double)integer == number && integer >= -32 && integer <= INT8_MAX) {
        emit_tag(vm, (uint64_t)integer, 0, 0);
    } else if ((double)integer == number) {
        emit_narrowest(vm, integer < 0 ? TAG_INT8 : TAG_UINT8, integer, 1);
    } else if ((double)(float)number == number) {
        emit_tag(vm, TAG_FLOAT32, (union single){(float)number}.bits, sizeof(float));
    } else {
        emit_tag(vm, TAG_FLOAT64, (union wide){number}.bits, sizeof(double));
    }
}

static void pack_value(lua_State *lua, int index, int depth);

static void pack_table(lua_State *lua, int table, int depth)
{
    luaL_checkstack(lua, 3, "cmsgpack.pack");
    int count = 0;
    int64_t length = 0; /* the largest key, if all are positive integers */
    for (lua_pushnil(lua); lua_next(lua, table) != 0; lua_pop(lua, 1), count++) {
        fiber_work(FIBER_ITEM_WORK);
        double key = lua_type(lua, -2) == LUA_TNUMBER ? lua_tonumber(lua, -2) : 0;
        int64_t position = key >= 1 && (double)vm_integer_of(key) == key ? (int64_t)key : INT64_MAX;
        length = position > length ? position : length;
    }
    fiber_yield_if_due();
    bool is_array = length == count;
    if (count < TAG_FIXARRAY - TAG_FIXMAP) {
        emit_tag(vm_of(lua), (is_array ? TAG_FIXARRAY : TAG_FIXMAP) + (uint64_t)count, 0, 0);
    } else {
        emit_narrowest(vm_of(lua), is_array ? TAG_ARRAY16 : TAG_MAP16, count, 2);
    }
    if (is_array) {
        for (int i = 1; i <= count; i++) {
            lua_rawgeti(lua, table, i);
            pack_value(lua, lua_gettop(lua), depth + 1);
            lua_pop(lua, 1);
        }
        return;
    }
    for (lua_pushnil(lua); lua_next(lua, table) != 0; lua_pop(lua, 1)) {
        pack_value(lua, lua_gettop(lua) - 1, depth + 1);
        pack_value(lua, lua_gettop(lua), depth + 1);
    }
}

static void pack_value(lua_State *lua, int index, int depth)
{
    struct vm *vm = vm_of(lua);
    int type = lua_type(lua, index);
    if (type == LUA_TSTRING) {
        struct bytes text = vm_check_bytes(lua, index);
        if (text.size < TAG_NIL - TAG_FIXSTR) {
            emit_tag(vm, TAG_FIXSTR + text.size, 0, 0);
        } else {
            emit_narrowest(vm, TAG_STR8, (int64_t)text.size, 1);
        }
        emit(vm, text);
    } else if (type == LUA_TNUMBER) {
        pack_number(vm, lua_tonumber(lua, index));
    } else if (type == LUA_TBOOLEAN) {
        emit_tag(vm, lua_toboolean(lua, index) ? TAG_TRUE : TAG_FALSE, 0, 0);
    } else if (type == LUA_TTABLE && depth < PACK_DEPTH_MAX) {
        pack_table(lua, index, depth);
    } else {
        emit_tag(vm, TAG_NIL, 0, 0);
    }
}

/* Only the buffer's content is charged. */
static void empty_buffer(struct buf *buffer)
{
    if (buffer->capacity > KEPT_BUFFER_BYTES_MAX) {
        buf_deinit(buffer);
    }
    buf_clear(buffer);
}

static int pack(lua_State *lua)
{
    struct buf *buffer = &vm_of(lua)->buffer;
    luaL_argcheck(lua, lua_gettop(lua) > 0, 0, "MessagePack pack needs input.");
    empty_buffer(buffer);
    for (int i = 1; i <= lua_gettop(lua); i++) {
        pack_value(lua, i, 0);
    }
    vm_push_bytes(lua, buf_view(buffer));
    empty_buffer(buffer);
    return 1;
}

/* ---- unpacking ---- */

static struct bytes take(lua_State *lua, struct reader *reader, size_t size)
{
    if (size > reader_left(reader)) {
        luaL_error(lua, "Missing bytes in input.");
    }
    fiber_work(size);
    return get_bytes(reader, size);
}

static uint64_t take_unsigned(lua_State *lua, struct reader *reader, size_t width)
{
    uint8_t padded[sizeof(uint64_t)] = {0};
    memcpy(padded + sizeof(padded) - width, take(lua, reader, width).data, width);
    return load_u64_be(padded);
}

static double take_number(lua_State *lua, struct reader *reader, unsigned tag)
{
    size_t width = (size_t)1 << (tag & 3);
    uint64_t bits = take_unsigned(lua, reader, width);
    if (tag == TAG_FLOAT32) {
        return (double)(union single){.bits = (uint32_t)bits}.number;
    }
    if (tag == TAG_FLOAT64) {
        return (union wide){.bits = bits}.number;
    }
    uint64_t sign = (uint64_t)1 << (8 * width - 1);
    return tag < TAG_INT8 ? (double)bits : (double)(int64_t)((bits ^ sign) - sign);
}

static void unpack_value(lua_State *lua, struct reader *reader);

static void unpack_table(lua_State *lua, struct reader *reader, uint64_t count, bool is_map)
{
    if (!vm_reserve_stack(vm_of(lua), 0)) {
        luaL_error(lua, "stack overflow (the input is nested too deeply)");
    }
    lua_newtable(lua);
    for (uint64_t i = 1; i <= count; i++) {
        if (is_map) {
            unpack_value(lua, reader);
        } else {
            lua_pushnumber(lua, (double)i);
        }
        unpack_value(lua, reader);
        lua_rawset(lua, -3);
    }
}

static void unpack_value(lua_State *lua, struct reader *reader)
{
    luaL_checkstack(lua, 4,
                    "too many return values at once; use unpack_one or unpack_limit instead.");
    unsigned tag = take(lua, reader, 1).data[0];
    if (tag < TAG_FIXMAP || tag >= TAG_NEGATIVE) {
        lua_pushnumber(lua, (int8_t)tag);
    } else if (tag < TAG_FIXSTR) {
        unpack_table(lua, reader, tag & 15, tag < TAG_FIXARRAY);
    } else if (tag < TAG_NIL) {
        vm_push_bytes(lua, take(lua, reader, tag - TAG_FIXSTR));
    } else if (tag == TAG_NIL) {
        lua_pushnil(lua);
    } else if (tag == TAG_FALSE || tag == TAG_TRUE) {
        lua_pushboolean(lua, tag == TAG_TRUE);
    } else if (tag >= TAG_FLOAT32 && tag < TAG_FIXEXT1) {
        lua_pushnumber(lua, take_number(lua, reader, tag));
    } else if (tag >= TAG_ARRAY16) {
        unpack_table(lua, reader, take_unsigned(lua, reader, 2U << (tag & 1)), tag >= TAG_MAP16);
    } else if (tag >= TAG_STR8 || (tag >= TAG_BIN8 && tag < TAG_EXT8)) {
        size_t width = (size_t)1 << (tag - (tag >= TAG_STR8 ? TAG_STR8 : TAG_BIN8));
        vm_push_bytes(lua, take(lua, reader, take_unsigned(lua, reader, width)));
    } else {
        luaL_error(lua, "Bad data format in input.");
    }
}

/* NOLINTEND(misc-no-recursion) */

/* Returns the next offset (-1 at the end) and the values. Without a limit and an offset, it returns
 * only the values. */
static int unpack_values(lua_State *lua, int limit, int offset)
{
    struct bytes input = vm_check_bytes(lua, 1);
    bool all = limit == 0 && offset == 0;
    if (limit < 0 || offset < 0) {
        return luaL_error(lua, "Invalid request to unpack with offset of %d and limit of %d.",
                          offset, limit);
    }
    if ((size_t)offset > input.size) {
        return luaL_error(lua, "Start offset %d greater than input length %d.", offset,
                          (int)input.size);
    }
    struct reader reader = reader_of(bytes_of(input.data + offset, input.size - (size_t)offset));
    lua_settop(lua, 1);
    for (int i = 0; reader_left(&reader) > 0 && (all || i < limit); i++) {
        unpack_value(lua, &reader);
    }
    if (!all) {
        lua_pushinteger(lua, reader_left(&reader) > 0 ? reader.at - input.data : -1);
        lua_insert(lua, 2);
    }
    return lua_gettop(lua) - 1;
}

static int unpack(lua_State *lua)
{
    return unpack_values(lua, 0, 0);
}

static int unpack_one(lua_State *lua)
{
    return unpack_values(lua, 1, luaL_optint(lua, 2, 0));
}

static int unpack_limit(lua_State *lua)
{
    return unpack_values(lua, luaL_checkint(lua, 2), luaL_optint(lua, 3, 0));
}

void script__open_cmsgpack(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"pack", pack},
        {"unpack", unpack},
        {"unpack_one", unpack_one},
        {"unpack_limit", unpack_limit},
        {NULL, NULL},
    };
    luaL_register(lua, "cmsgpack", functions);
}
