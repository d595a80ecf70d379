/* Detects changes to a library's variables: the upvalues and tables that a callback can reach.
 *
 * Lua 5.1 cannot make them read-only. So the table `copies` maps each such function or table to a
 * shallow copy. Only a function that runs can use its upvalues, so the comparison starts from those
 * that have run. Arguments are absolute stack indexes. No Lua code or metamethod runs here. */
#ifndef REDIS_SCRIPT_FUNCTIONS_VARIABLES_H
#define REDIS_SCRIPT_FUNCTIONS_VARIABLES_H

#include "gateway/redis/script/vm.h"

/* These enclose a call. */
void variables_watch(lua_State *lua, int copies, int callback);
bool variables_are_unchanged(lua_State *lua, int copies);

#endif
