#include "client/sized_options.h"

#include <stdint.h>
#include <stdio.h>

bool sized_options_check(const void *options, size_t size, const char *name, char *why,
                         size_t why_size)
{
    size_t given = options != NULL ? *(const size_t *)options : 0;
    if (given < size) {
        (void)snprintf(why, why_size, "options.size is %zu; set it to sizeof(struct %s)", given,
                       name);
        return false;
    }
    for (size_t i = size; i < given; i++) {
        if (((const uint8_t *)options)[i] != 0) {
            (void)snprintf(why, why_size,
                           "libshardkv %s does not support all of the options; upgrade it",
                           SHARDKV_VERSION);
            return false;
        }
    }
    return true;
}
