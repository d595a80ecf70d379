/* Public option structs that begin with their own size, so that later versions can add fields. */
#ifndef CLIENT_SIZED_OPTIONS_H
#define CLIENT_SIZED_OPTIONS_H

#include <stdbool.h>
#include <stddef.h>

/* True if `options` has all `size` bytes of this version's struct `name`, and sets no later field.
 * Otherwise `why` has the reason. */
bool sized_options_check(const void *options, size_t size, const char *name, char *why,
                         size_t why_size);
/* The same for a struct that had only `first_size` bytes when it was released. Copies it to the `size`
 * bytes at `out`, with zeros for the fields that the program lacks. */
bool sized_options_take(const void *options, size_t first_size, void *out, size_t size,
                        const char *name, char *why, size_t why_size);

#endif
