/* The full name of a user that has the name of a deleted one, as in "ann~5c1e09af". Its *stem* is the
 * name without the random suffix. cluster/policy/user_names.h has the rules. Pure. */
#ifndef PROTO_USER_NAME_H
#define PROTO_USER_NAME_H

#include "base/bytes.h"

#include <ctype.h>
#include <inttypes.h>

#define USER_NAME_SUFFIX_FORMAT "~%08" PRIx32
enum { USER_NAME_SUFFIX_BYTES = 9 };

/* The whole name if it has no suffix. */
static inline struct bytes user_name_stem(struct bytes name)
{
    if (name.size <= USER_NAME_SUFFIX_BYTES) {
        return name;
    }
    size_t size = name.size - USER_NAME_SUFFIX_BYTES;
    bool has_suffix = name.data[size] == '~';
    for (size_t i = size + 1; i < name.size; i++) {
        has_suffix &= isxdigit(name.data[i]) != 0;
    }
    return has_suffix ? bytes_of(name.data, size) : name;
}

#endif
