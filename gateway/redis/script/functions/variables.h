/* Detects changes to a library's variables: the upvalues and tables that a callback can reach.
 *
 * Lua 5.1 cannot make them read-only. So the table `copies` maps each such function or table to a
 * shallow copy. Both arguments are absolute stack indexes. No Lua code or metamethod runs here. */
#ifndef REDIS_SCRIPT_FUNCTIONS_VARIABLES_H
#define REDIS_SCRIPT_FUNCTIONS_VARIABLES_H

#include "gateway/redis/script/vm.h"

/* Before a call. Does nothing if the callback has a copy. */
void variables_record(lua_State *lua, int copies, int callback);
bool variables_are_unchanged(lua_State *lua, int copies, int callback);

#endif
