/* The environment that a script sees. */
#ifndef REDIS_SCRIPT_LIBRARIES_H
#define REDIS_SCRIPT_LIBRARIES_H

#include "gateway/redis/script/vm.h"

/* ---- sandbox.c ---- */

/* Opens all libraries in a new state, and makes them and the globals read-only. */
void sandbox_open(lua_State *lua);
/* Pops a value into a global. */
void sandbox_set_global(lua_State *lua, const char *name);
void sandbox_push_global(lua_State *lua, const char *name); /* runs no metamethod */
/* Switches between all globals and those that the top level of a function library sees. */
void sandbox_restrict_globals(lua_State *lua, bool is_restricted);
/* Raises an error unless the first argument is a table that the script may change. */
void sandbox_check_writable(lua_State *lua);
/* Pushes a function, or returns false and pushes a message. Refuses bytecode. */
bool sandbox_compile(lua_State *lua, struct bytes source, const char *name);
/* Replaces functions in a global table. A replacement may end with sandbox_call_original, if the
 * original has no upvalues. */
void sandbox_replace(lua_State *lua, const char *library, const luaL_Reg *functions);
int sandbox_call_original(lua_State *lua);

/* ---- libraries; these may leave values on the stack ---- */

void script__guard_standard(lua_State *lua);
void script__open_patterns(lua_State *lua);
void script__open_redis(lua_State *lua);
void script__open_cjson(lua_State *lua);
void script__open_cmsgpack(lua_State *lua);
void script__open_struct(lua_State *lua);
/* Pushes the `redis` table for the top level of a function library. */
void script__push_registration_api(lua_State *lua);

/* ---- values.c ---- */

/* Pushes the Lua form of a reply that a command has written. */
void script__push_reply(lua_State *lua, struct bytes encoded);
/* Pops a value, and writes it as a reply. */
void script__pop_reply(lua_State *lua, struct reply *reply);
/* Replaces the top value with the table {name = value}. */
void script__wrap(lua_State *lua, const char *name);
/* If the top value is a table whose raw field has this type, pushes the field. */
bool script__push_field(lua_State *lua, const char *name, int type);

/* Before vm->call runs: reads the keys that the script's loop will probably use next. */
void script__read_ahead(lua_State *lua);

#endif
