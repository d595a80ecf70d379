#include "client/sized_options.h"

#include "base/min_max.h"

#include <stdio.h>
#include <string.h>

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

bool sized_options_take(const void *options, size_t first_size, void *out, size_t size,
                        const char *name, char *why, size_t why_size)
{
    size_t given = options != NULL ? *(const size_t *)options : 0;
    size_t known = min_of(max_of(given, first_size), size);
    memset(out, 0, size);
    if (!sized_options_check(options, known, name, why, why_size) || options == NULL) {
        return false;
    }
    memcpy(out, options, known);
    memcpy(out, &size, sizeof(size));
    return true;
}
