/* The users, roles, quota and certificates of a keyspace. The functions return an exit code, and have
 * reported any failure. `roles` is the controllers' state before the command. Thread: main. */
#ifndef SHARDCTL_ETCD_USERS_H
#define SHARDCTL_ETCD_USERS_H

#include "shardctl/access/roles.h"
#include "shardctl/etcd/keyspace.h"

struct keyspace_user {
    const char *stem; /* from --user; it also names the files */
    char name[ROLES_NAME_BYTES_MAX];
    const char *dir;
    uint64_t ttl_ns;
    bool read_only;
};

/* Fetches the part of the rules that keyspace_choose_user and keyspace_add_user need. */
int keyspace_fetch_policy(const struct keyspace *keyspace, const struct keyspace_user *user,
                          struct roles *out);
/* Sets user->name to that of the stem's existing user, or to a new one (proto/etcd/user.h). It refuses
 * a user or role with other permissions, and the roles of an earlier keyspace. */
int keyspace_choose_user(const struct keyspace *keyspace, const struct roles *roles,
                         struct keyspace_user *user);
/* Also issues a certificate, if the cluster has its built-in CA. */
int keyspace_add_user(const struct keyspace *keyspace, const struct roles *roles,
                      const struct keyspace_user *user, bool *has_certificate);
bool keyspace_has_policy(const struct keyspace *keyspace, const struct roles *roles);
/* Removes the quota, all permissions on the keyspace, its roles, and the users
 * that have no other role. */
int keyspace_remove_policy(const struct keyspace *keyspace, const struct roles *roles);

#endif
