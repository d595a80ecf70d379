/* The names of an export's libraries and functions. Users may reuse each other's names, but Redis
 * refuses a file that has a name twice. */
#ifndef REDIS_EXPORT_LIBRARY_NAMES_H
#define REDIS_EXPORT_LIBRARY_NAMES_H

#include "base/containers/hash_table.h"
#include "gateway/redis/script/functions/library.h"

/* Zero it, and set `charge`. */
struct library_names {
    struct charge charge;
    struct hash_table libraries;
    struct hash_table functions;
};

enum library_claim {
    LIBRARY_CLAIMED,
    LIBRARY_DUPLICATE, /* another catalog has supplied the same library */
    LIBRARY_CONFLICT,  /* different code has one of its names */
};
/* Records all names of a stored library, or none. A repeated call has the same result. */
enum library_claim library_names_add(struct tx *tx, struct library_names *names,
                                     const struct library *library, struct bytes code);
void library_names_deinit(struct library_names *names); /* may yield */

#endif
