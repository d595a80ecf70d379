/* What EVAL and FCALL share. */
#ifndef REDIS_SCRIPT_INVOKE_H
#define REDIS_SCRIPT_INVOKE_H

#include "gateway/redis/script/vm.h"

#define ERROR_SCRIPT_MAY_WRITE "ERR Can not execute a script with write flag using *_ro command."
#define ERROR_NOT_BUSY         "NOTBUSY No scripts in execution right now."

/* Flag N is bit N. Function catalogs store these bits. */
enum { SCRIPT_NO_WRITES = 1, SCRIPT_FLAG_COUNT = 5 };
extern const char *const script_flag_names[SCRIPT_FLAG_COUNT];
uint32_t script_flag_of(struct bytes name, bool matches_case); /* 0: unknown */

/* False: it has replied with an error. */
bool invoke_parse_key_count(struct call *call, const char *not_integer, size_t *out);

/* These two follow vm_enter_lua. The first pushes an array of keys, and one of the other arguments. */
void invoke_push_arguments(lua_State *lua, const struct call *call, size_t key_count);
/* Calls the function below the arguments on the stack, leaves Lua, and writes the result. */
void invoke_and_reply(struct vm *vm, const char *name, int argument_count, struct reply *reply);

#endif
