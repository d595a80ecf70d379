/* The `struct` library, which packs values into binary records. The default byte order is
 * little-endian on every machine, so that all gateways agree. */
#include "gateway/redis/script/libraries.h"

#include <ctype.h>
#include <limits.h>
#include <string.h>

enum { INTEGER_BYTES_MAX = 32, NATIVE_ALIGNMENT = 8 };

struct format {
    lua_State *lua;
    const char *at;
    bool big_endian;
    size_t alignment;
    /* The current field. */
    char type;
    size_t size; /* 0: it depends on the value */
    size_t padding;
};

union number_bits {
    float single;
    double wide;
    uint32_t bits32;
    uint64_t bits64;
};

static struct format format_of(lua_State *lua)
{
    return (struct format){.lua = lua, .at = luaL_checkstring(lua, 1), .alignment = 1};
}

static size_t read_count(struct format *format, size_t fallback)
{
    size_t count = isdigit((unsigned char)*format->at) ? 0 : fallback;
    for (; isdigit((unsigned char)*format->at); format->at++) {
        count = count * 10 + (size_t)(*format->at - '0');
        if (count > INT_MAX) {
            luaL_error(format->lua, "integral size overflow");
        }
    }
    return count;
}

static size_t read_size(struct format *format)
{
    static const uint8_t sizes[UINT8_MAX + 1] = {
        ['x'] = 1, ['b'] = 1, ['B'] = 1, ['h'] = 2, ['H'] = 2,
        ['f'] = 4, ['d'] = 8, ['l'] = 8, ['L'] = 8, ['T'] = 8};
    lua_State *lua = format->lua;
    size_t size = sizes[(uint8_t)format->type];
    if (format->type == 'c') {
        size = read_count(format, 1);
    } else if (format->type == 'i' || format->type == 'I') {
        size = read_count(format, sizeof(int32_t));
        if (size > INTEGER_BYTES_MAX) {
            luaL_error(lua, "integral size %d is larger than limit of %d", (int)size,
                       INTEGER_BYTES_MAX);
        }
    } else if (size == 0 && format->type != 's') {
        luaL_argerror(lua, 1, lua_pushfstring(lua, "invalid format option '%c'", format->type));
    }
    return size;
}

/* Advances to the field that follows `offset` bytes of the record. False: there is none. */
static bool next_field(struct format *format, size_t offset)
{
    while (*format->at != '\0') {
        fiber_work(1);
        format->type = *format->at++;
        if (format->type == '<' || format->type == '>') {
            format->big_endian = format->type == '>';
        } else if (format->type == '!') {
            format->alignment = read_count(format, NATIVE_ALIGNMENT);
            if (__builtin_popcountl(format->alignment) != 1) {
                luaL_error(format->lua, "alignment %d is not a power of 2", (int)format->alignment);
            }
        } else if (format->type != ' ') {
            format->size = read_size(format);
            size_t unit = format->size < format->alignment ? format->size : format->alignment;
            format->padding = unit == 0 || format->type == 'c' ? 0 : (unit - offset % unit) % unit;
            return true;
        }
    }
    return false;
}

static void pack_number(const struct format *format, luaL_Buffer *out, double number)
{
    uint64_t bits =
        number >= 0 && number < 0x1p64 ? (uint64_t)number : (uint64_t)vm_integer_of(number);
    if (format->type == 'f') {
        bits = (union number_bits){.single = (float)number}.bits32;
    } else if (format->type == 'd') {
        bits = (union number_bits){.wide = number}.bits64;
    }
    for (size_t i = 0; i < format->size; i++) {
        size_t byte = format->big_endian ? format->size - 1 - i : i;
        luaL_addchar(out, byte < sizeof(bits) ? bits >> (8 * byte) : 0);
    }
}

static int pack(lua_State *lua)
{
    struct format format = format_of(lua);
    luaL_Buffer out;
    int argument = 1;
    lua_pushnil(lua); /* a missing argument must not be read from the buffer's stack slots */
    luaL_buffinit(lua, &out);
    for (size_t offset = 0; next_field(&format, offset); offset += format.padding + format.size) {
        for (size_t i = 0; i < format.padding; i++) {
            luaL_addchar(&out, 0);
        }
        if (format.type == 'c' || format.type == 's') {
            struct bytes text = vm_check_bytes(lua, ++argument);
            luaL_argcheck(lua, text.size >= format.size, argument + 1, "string too short");
            format.size = format.size > 0 ? format.size : text.size + (format.type == 's');
            luaL_addlstring(&out, (const char *)text.data, format.size);
        } else {
            pack_number(&format, &out, format.type == 'x' ? 0 : luaL_checknumber(lua, ++argument));
        }
    }
    luaL_pushresult(&out);
    return 1;
}

static double unpack_number(const struct format *format, const uint8_t *data)
{
    bool is_signed = islower((unsigned char)format->type);
    uint64_t bits = 0;
    for (size_t i = 0; i < format->size; i++) {
        uint8_t byte = data[format->big_endian ? i : format->size - 1 - i];
        bits = (i == 0 && is_signed && byte > INT8_MAX ? UINT64_MAX : bits) << 8 | byte;
    }
    if (format->type == 'f') {
        return (double)(union number_bits){.bits32 = (uint32_t)bits}.single;
    }
    if (format->type == 'd') {
        return (union number_bits){.bits64 = bits}.wide;
    }
    return is_signed ? (double)(int64_t)bits : (double)bits;
}

/* Pushes the field's value, if it has one, and returns its size. */
static size_t unpack_field(const struct format *format, struct bytes rest)
{
    lua_State *lua = format->lua;
    size_t size = format->size;
    if (format->type == 's') {
        size = strnlen((const char *)rest.data, rest.size) + 1;
        if (size > rest.size) {
            luaL_error(lua, "unfinished string in data");
        }
    } else if (format->type == 'c' && size == 0) {
        if (lua_gettop(lua) == 2 || !lua_isnumber(lua, -1)) {
            luaL_error(lua, "format 'c0' needs a previous size");
        }
        size = (size_t)vm_integer_of(lua_tonumber(lua, -1));
        lua_pop(lua, 1);
    }
    luaL_argcheck(lua, size <= rest.size, 2, "data string too short");
    if (format->type == 'c' || format->type == 's') {
        vm_push_bytes(lua, bytes_of(rest.data, size - (format->type == 's')));
    } else if (format->type != 'x') {
        lua_pushnumber(lua, unpack_number(format, rest.data));
    }
    return size;
}

static int unpack(lua_State *lua)
{
    struct format format = format_of(lua);
    struct bytes data = vm_check_bytes(lua, 2);
    lua_Integer position = luaL_optinteger(lua, 3, 1);
    luaL_argcheck(lua, position > 0, 3, "offset must be 1 or greater");
    size_t offset = (size_t)position - 1;
    lua_settop(lua, 2);
    while (next_field(&format, offset)) {
        offset += format.padding;
        luaL_argcheck(lua, offset <= data.size, 2, "data string too short");
        luaL_checkstack(lua, 2, "too many results");
        offset += unpack_field(&format, bytes_of(data.data + offset, data.size - offset));
    }
    lua_pushnumber(lua, (double)offset + 1);
    return lua_gettop(lua) - 2;
}

static int record_size(lua_State *lua)
{
    struct format format = format_of(lua);
    size_t offset = 0;
    for (; next_field(&format, offset); offset += format.padding + format.size) {
        luaL_argcheck(lua, format.type != 's', 1, "option 's' has no fixed size");
        luaL_argcheck(lua, format.type != 'c' || format.size > 0, 1,
                      "option 'c0' has no fixed size");
    }
    lua_pushnumber(lua, (double)offset);
    return 1;
}

void script__open_struct(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"pack", pack}, {"unpack", unpack}, {"size", record_size}, {NULL, NULL}};
    luaL_register(lua, "struct", functions);
}
