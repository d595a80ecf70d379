/* Parses arguments by Redis's rules. A function that takes a call replies with Redis's error when it
 * fails. */
#ifndef REDIS_COMMANDS_ARGUMENTS_H
#define REDIS_COMMANDS_ARGUMENTS_H

#include "gateway/redis/commands/command.h"

#define ERROR_SYNTAX      "ERR syntax error"
#define ERROR_NOT_INTEGER "ERR value is not an integer or out of range"
#define ERROR_NOT_FLOAT   "ERR value is not a valid float"
#define ERROR_WRONG_TYPE  "WRONGTYPE Operation against a key holding the wrong kind of value"

/* For "%.*s" in an error: at most 128 bytes. */
#define ARGUMENT_TEXT(argument)                                                                    \
    (int)((argument).size < 128 ? (argument).size : 128), (const char *)(argument).data

bool argument_is(struct bytes argument, const char *word); /* ignores case */

/* No spaces, plus sign or leading zeros. */
bool text_to_integer(struct bytes text, int64_t *out);
/* These two accept infinity, but not NaN. */
bool text_to_double(struct bytes text, double *out);
bool text_to_long_double(struct bytes text, long double *out);
/* In scratch memory. The second formats a finite number as INCRBYFLOAT does. */
struct bytes text_of_integer(struct tx *tx, int64_t value);
struct bytes text_of_long_double(struct tx *tx, long double value);

bool call_integer(struct call *call, size_t index, int64_t *out);
/* `error` replaces the default errors unless it is NULL. */
bool call_integer_between(struct call *call, size_t index, int64_t min, int64_t max,
                          const char *error, int64_t *out);
bool call_double(struct call *call, size_t index, double *out);
/* A blocking command's timeout, given in seconds. */
bool call_timeout_ms(struct call *call, size_t index, uint64_t *out);
void call_wrong_arity(struct call *call);

/* The object that an argument names. Its type is `type`, or OBJECT_NONE with empty trees.
 * NULL: it has another type. */
struct object *call_object(struct call *call, size_t index, enum object_type type);

struct rank_range {
    uint64_t first;
    uint64_t count;
};
/* Clamps inclusive indexes as LRANGE does. A negative index counts from the end. */
struct rank_range rank_range_of(int64_t start, int64_t stop, uint64_t length);

#endif
