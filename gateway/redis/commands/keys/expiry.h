/* Expiry times in arguments. */
#ifndef REDIS_COMMANDS_KEYS_EXPIRY_H
#define REDIS_COMMANDS_KEYS_EXPIRY_H

#include "gateway/redis/commands/command.h"

enum expiry_form { EXPIRY_SECONDS, EXPIRY_MS, EXPIRY_UNIX_SECONDS, EXPIRY_UNIX_MS };

/* False: the argument is below `min` or out of range, and it has replied with Redis's error. */
bool call_expiry_time(struct call *call, size_t index, enum expiry_form form, int64_t min,
                      int64_t *unix_ms);

#endif
