/* The controllers create a user for each runner of scheduled backups. Its name is this prefix and 16
 * random hexadecimal digits. It has no role, so no role name is reserved, and no change of a role
 * stops the backups. It may read all keys, the access rules and, for encrypted backups, the CA. */
#ifndef CLUSTER_POLICY_BACKUP_USER_H
#define CLUSTER_POLICY_BACKUP_USER_H

#include <stdbool.h>
#include <string.h>

#define BACKUP_USER_PREFIX "shardkv-backup-runner-"

static inline bool backup_is_runner_user(const char *name)
{
    size_t size = strlen(BACKUP_USER_PREFIX);
    return strncmp(name, BACKUP_USER_PREFIX, size) == 0 &&
           strspn(name + size, "0123456789abcdef") == 16 && name[size + 16] == '\0';
}

#endif
