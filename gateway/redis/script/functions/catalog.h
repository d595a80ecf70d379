/* The libraries in a user's scopes. A catalog has these entries:
 *
 *   tree   "l" LIBRARY              ID; its functions
 *   tree   "f" lowercase FUNCTION   ID; sized library; the function, without its description
 *   index  LIBRARY                  the code
 *
 * A function is: sized name; varint flags; u8 0, or u8 1 and the sized description.
 *
 * A private library hides the shared ones that have its name or one of its functions' names. The
 * visible libraries can thus always be loaded into one Redis. */
#ifndef REDIS_SCRIPT_FUNCTIONS_CATALOG_H
#define REDIS_SCRIPT_FUNCTIONS_CATALOG_H

#include "gateway/redis/script/functions/library.h"
#include "gateway/redis/script/functions/scopes.h"

/* These return visible libraries without their code, or NULL. */
struct library *catalog_list(const struct scopes *scopes);
struct library *catalog_find(const struct scopes *scopes, struct bytes name);
/* Ignores case. The result lists only that function. */
struct library *catalog_find_function(const struct scopes *scopes, struct bytes name);
/* The same in one catalog, even if the library is hidden. */
struct library *catalog_get_function(struct tx *tx, struct object *catalog, struct bytes name);
struct bytes catalog_code(struct tx *tx, const struct library *library);
struct bytes catalog_lowercase(struct tx *tx, struct bytes name); /* in the run's memory */
/* Reads the whole catalog. */
uint64_t catalog_bytes(struct object *catalog);

/* The catalog must have neither the library nor its functions. */
void catalog_add(struct tx *tx, struct object *catalog, const struct library *library);
void catalog_remove(struct tx *tx, struct object *catalog, struct bytes name); /* if it is there */
/* Empties the catalogs that the user may write. */
void catalog_flush(const struct scopes *scopes);

#endif
