/* Adds libraries to a user's scopes: all of them, or none. */
#ifndef REDIS_SCRIPT_FUNCTIONS_INSTALL_H
#define REDIS_SCRIPT_FUNCTIONS_INSTALL_H

#include "gateway/redis/script/functions/catalog.h"

/* Which stored libraries are removed: none, those with the same names, or all. */
enum install_policy { INSTALL_APPEND, INSTALL_REPLACE, INSTALL_FLUSH };

/* Takes a list of results of library_parse. False: it has replied with an error. */
bool install_libraries(struct call *call, const struct scopes *scopes, struct library *libraries,
                       enum install_policy policy);

#endif
