/* redis.register_function. The checks return an error message or NULL. */
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/script/functions/library.h"
#include "gateway/redis/script/invoke.h"
#include "gateway/redis/script/libraries.h"

#include <ctype.h>

#define CALLBACKS "callbacks" /* in the registry, while a top level runs */
#define API       "redis.register_function"

/* The stack of a call in either form. */
enum { AT_NAME = 1, AT_CALLBACK, AT_DESCRIPTION, AT_FLAGS, AT_TABLE };

static const struct {
    const char *label;
    int type;
    const char *wrong_type;
} parameters[] = {
    [AT_NAME] = {"function_name", LUA_TSTRING,
                 "function_name argument given to " API " must be a string"},
    [AT_CALLBACK] = {"callback", LUA_TFUNCTION,
                     "callback argument given to " API " must be a function"},
    [AT_DESCRIPTION] = {"description", LUA_TSTRING,
                        "description argument given to " API " must be a string"},
    [AT_FLAGS] = {"flags", LUA_TTABLE,
                  "flags argument to " API " must be a table representing function flags"},
};

bool library__is_name(struct bytes name)
{
    for (size_t i = 0; i < name.size; i++) {
        fiber_work(1);
        if (!isalnum(name.data[i]) && name.data[i] != '_') {
            return false;
        }
    }
    return name.size > 0;
}

/* Moves the fields of the only argument to their positions. */
static const char *spread_table(lua_State *lua)
{
    if (!lua_istable(lua, 1)) {
        return "calling " API " with a single argument is only applicable to Lua table "
               "(representing named arguments).";
    }
    while (lua_gettop(lua) < AT_TABLE) {
        lua_pushnil(lua);
        lua_insert(lua, 1);
    }
    for (lua_pushnil(lua); lua_next(lua, AT_TABLE) != 0;) {
        if (!lua_isstring(lua, -2)) {
            return "named argument key given to " API " is not a string";
        }
        int at = AT_NAME;
        while (at < AT_TABLE && !argument_is(vm_check_bytes(lua, -2), parameters[at].label)) {
            at++;
        }
        if (at == AT_TABLE) {
            return "unknown argument given to " API;
        }
        if ((lua_isstring(lua, -1) ? LUA_TSTRING : lua_type(lua, -1)) != parameters[at].type) {
            return parameters[at].wrong_type;
        }
        lua_replace(lua, at);
    }
    if (lua_isnil(lua, AT_NAME)) {
        return API " must get a function name argument";
    }
    return lua_isnil(lua, AT_CALLBACK) ? API " must get a callback argument" : NULL;
}

static const char *arrange_arguments(lua_State *lua)
{
    if (lua_gettop(lua) == 1) {
        return spread_table(lua);
    }
    if (lua_gettop(lua) != AT_CALLBACK) {
        return "wrong number of arguments to " API;
    }
    lua_settop(lua, AT_TABLE);
    if (!lua_isstring(lua, AT_NAME)) {
        return "first argument to " API " must be a string";
    }
    return lua_isfunction(lua, AT_CALLBACK) ? NULL
                                            : "second argument to " API " must be a function";
}

static const char *describe(lua_State *lua, struct function *out)
{
    *out = (struct function){.name = vm_check_bytes(lua, AT_NAME)};
    if (!lua_isnil(lua, AT_DESCRIPTION)) {
        out->description = vm_check_bytes(lua, AT_DESCRIPTION);
    }
    for (int i = 1; lua_istable(lua, AT_FLAGS); i++) {
        fiber_work(FIBER_ITEM_WORK);
        lua_rawgeti(lua, AT_FLAGS, i);
        if (lua_isnil(lua, -1)) {
            break;
        }
        uint32_t flag = lua_isstring(lua, -1) ? script_flag_of(vm_check_bytes(lua, -1), false) : 0;
        if (flag == 0) {
            return "unknown flag given";
        }
        out->flags |= flag;
        lua_pop(lua, 1);
    }
    return library__is_name(out->name) ? NULL : LIBRARY_NAME_RULE;
}

static const char *keep_callback(lua_State *lua)
{
    lua_getfield(lua, LUA_REGISTRYINDEX, CALLBACKS);
    lua_pushvalue(lua, AT_NAME);
    lua_rawget(lua, -2);
    if (!lua_isnil(lua, -1)) {
        return "Function already exists in the library";
    }
    lua_pushvalue(lua, AT_NAME);
    lua_pushvalue(lua, AT_CALLBACK);
    lua_rawset(lua, -4);
    return NULL;
}

static void add_to_library(struct vm *vm, struct function function)
{
    struct registrar *registrar = vm->registrar;
    vm_leave_lua(vm);
    function.name = tx_copy(vm->call.tx, function.name);
    if (function.description.data != NULL) {
        function.description = tx_copy(vm->call.tx, function.description);
    }
    struct function *copy = tx_alloc(vm->call.tx, sizeof(*copy));
    *copy = function;
    *(registrar->last != NULL ? &registrar->last->next : &registrar->library->functions) = copy;
    registrar->last = copy;
    registrar->library->function_count++;
    vm_enter_lua(vm);
}

static const char *try_register(lua_State *lua, const struct registrar *registrar)
{
    const char *error = arrange_arguments(lua);
    if (error != NULL) {
        return error;
    }
    if (registrar->library == NULL) {
        return keep_callback(lua);
    }
    struct function function;
    error = describe(lua, &function);
    error = error != NULL ? error : keep_callback(lua);
    if (error == NULL) {
        add_to_library(vm_of(lua), function);
    }
    return error;
}

static int register_function(lua_State *lua)
{
    const struct registrar *registrar = vm_of(lua)->registrar;
    const char *error = registrar != NULL ? try_register(lua, registrar)
                                          : API " can only be called on FUNCTION LOAD command";
    if (error == NULL) {
        return 0;
    }
    lua_pushfstring(lua, "ERR %s", error);
    script__wrap(lua, "err");
    return lua_error(lua);
}

void script__push_registration_api(lua_State *lua)
{
    static const char *const inherited[] = {
        "log",         "LOG_DEBUG",     "LOG_VERBOSE",      "LOG_NOTICE",
        "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM"};
    lua_pushcfunction(lua, register_function);
    script__wrap(lua, "register_function");
    lua_getglobal(lua, "redis");
    for (size_t i = 0; i < sizeof(inherited) / sizeof(inherited[0]); i++) {
        lua_getfield(lua, -1, inherited[i]);
        lua_setfield(lua, -3, inherited[i]);
    }
    lua_pop(lua, 1);
}

/* An abort skips the second half, but also closes the state. */
bool library__register(struct vm *vm, struct registrar *registrar)
{
    lua_State *lua = vm->lua;
    lua_newtable(lua);
    lua_setfield(lua, LUA_REGISTRYINDEX, CALLBACKS);
    sandbox_restrict_globals(lua, true);
    vm->registrar = registrar;
    vm->is_muted = registrar->library == NULL;
    vm_enter_lua(vm);
    bool has_returned = lua_pcall(lua, 0, 0, 0) == 0;
    vm_leave_lua(vm);
    vm->is_muted = false;
    vm->registrar = NULL;
    sandbox_restrict_globals(lua, false);
    if (has_returned) {
        lua_getfield(lua, LUA_REGISTRYINDEX, CALLBACKS);
    }
    lua_pushboolean(lua, false);
    lua_setfield(lua, LUA_REGISTRYINDEX, CALLBACKS);
    return has_returned;
}
