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

/* Records a stored library, and aborts if different code has one of its names. False: another catalog
 * has supplied the same library. A repeated call has the same result. */
bool library_names_add(struct tx *tx, struct library_names *names, const struct library *library,
                       struct bytes code);
void library_names_deinit(struct library_names *names); /* may yield */

#endif
