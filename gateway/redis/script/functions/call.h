/* FCALL and FCALL_RO. */
#ifndef REDIS_SCRIPT_FUNCTIONS_CALL_H
#define REDIS_SCRIPT_FUNCTIONS_CALL_H

#include "gateway/redis/commands/command.h"

void function_call(struct call *call);

#endif
