/* Copies single *entries* of the access rules: users, roles and quotas. Apart from moving the rest
 * of a sorted array, the cost does not depend on their number. Pure. */
#ifndef CLUSTER_POLICY_ROLES_ENTRIES_H
#define CLUSTER_POLICY_ROLES_ENTRIES_H

#include "cluster/policy/roles.h"
#include "proto/roles/wire.h"

/* A user, a role, and the quota of `user` and `prefix`. Any of them may be absent. */
struct roles_names {
    const char *user;
    const char *role;
    struct bytes prefix;
};

/* Whether the change affects nothing but the version and the entries of roles_names_of. */
bool roles_change_is_local(const struct roles *roles, const struct roles_change *change);
/* Borrows from `change`. */
struct roles_names roles_names_of(const struct roles_change *change);

/* Adds, replaces or removes these entries of `to`, so that they equal those of `from`. */
void roles_copy_entries(struct roles *to, const struct roles *from, struct roles_names names);
/* gives *out: the scalar fields and the first host, which decide how entries are changed and
 * encoded, and these entries. */
void roles_init_part(struct roles *out, const struct roles *from, struct roles_names names);
/* Copies the user, if it exists, and its roles. */
void roles_copy_user(struct roles *to, const struct roles *from, const char *name);

/* gives *out: the rules without most users, roles and quotas. It has the users whose name is
 * `filter->user`, alone or with a suffix of '~' or '.', and their roles. It also has the roles whose
 * name is `filter->role`, alone or with a suffix of ':'. */
void roles_excerpt(const struct roles *roles, const struct roles_filter *filter, struct roles *out);
/* The index of the first user whose name does not sort before `name`. */
uint32_t roles_first_user_from(const struct roles *roles, const char *name);

/* At least the encoded size of all entries; see roles.entry_bytes. */
size_t roles_count_entry_bytes(const struct roles *roles);
/* At least the size of roles_encode's bytes, with `entry_bytes` for the entries. */
size_t roles_bound_bytes(const struct roles *roles, size_t entry_bytes);

#endif
