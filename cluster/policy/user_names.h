/* No two users of a cluster ever have the same full name. Pure.
 *
 * Certificates, tokens, jobs, transactions and the Redis gateway's private rows identify a user only
 * by its name. So the controllers *retire* a name before they delete its user, and refuse to add a
 * user with a retired name. shardctl then appends a random suffix (proto/user_name.h). Commands accept
 * the stem for such a user, but credentials must have the full name.
 *
 * A retired name is an entry in the revocation list, with a hash of the name in place of a key's. So
 * every release since 0.3.0 stores it, and backups and restores keep it like any revocation. */
#ifndef CLUSTER_POLICY_USER_NAMES_H
#define CLUSTER_POLICY_USER_NAMES_H

#include "cluster/policy/roles.h"

/* Leaves the rest of the list to certificates. */
enum { USER_NAMES_RETIRED_MAX = REVOCATIONS_MAX / 2 };

/* The entry that retires `name`. */
struct certificate_id user_names_entry(const char *name);
bool user_names_is_entry(const struct certificate_id *id);

/* Once no more entries fit, every name without a suffix counts as retired. */
bool user_names_is_retired(const struct roles *roles, const char *name);
/* Whether `name` still needs an entry, and there is space for it. */
bool user_names_needs_entry(const struct roles *roles, const char *name);
/* Whether a new user with the role `role`, which may be "", can have this full name. A host of the
 * cluster can get the role `node` again, because its certificate must have the host's name. */
bool user_names_is_free(const struct roles *roles, const char *name, const char *role);

/* The user with this full name, or else the only one with this stem. NULL: there is none. */
const struct roles_user *user_names_find(const struct roles *roles, const char *name);
/* Writes the stem of `name` with a new suffix. False: that is too long. */
bool user_names_add_suffix(const char *name, uint32_t random, char out[ROLES_NAME_BYTES_MAX]);

#endif
