/* Expiry times in arguments. */
#ifndef REDIS_COMMANDS_KEYS_EXPIRY_H
#define REDIS_COMMANDS_KEYS_EXPIRY_H

#include "gateway/redis/commands/command.h"

enum expiry_form { EXPIRY_SECONDS, EXPIRY_MS, EXPIRY_UNIX_SECONDS, EXPIRY_UNIX_MS };

struct expiry_conditions {
    bool nx;
    bool xx;
    bool gt;
    bool lt;
};

bool expiry_is_relative(enum expiry_form form);
int64_t expiry_unit_ms(enum expiry_form form);
bool expiry_conditions_hold(struct expiry_conditions conditions, int64_t old_ms, int64_t new_ms);

/* False: the argument is below `min` or out of range, and it has replied with Redis's error. */
bool call_expiry_time(struct call *call, size_t index, enum expiry_form form, int64_t min,
                      int64_t *unix_ms);

#endif
