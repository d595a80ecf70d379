/* Finds flags with an empty value, which is what an unset shell variable leaves behind. Pure. */
#ifndef BASE_FLAGS_EMPTY_FLAGS_H
#define BASE_FLAGS_EMPTY_FLAGS_H

#include "base/flags/flags.h"

/* ERR_INVALID: the command line gives one of the string flags an empty value, and `message` names
 * it. Call it after flags_parse(). */
int flags_refuse_empty(const struct flag_set *set, int argc, char **argv, char *message,
                       size_t message_size) MUST_USE;

#endif
