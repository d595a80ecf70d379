/* See user_names.h. A collision of two hashes only costs a new user a suffix. */
#include "cluster/policy/user_names.h"

#include "cluster/policy/roles/entries.h"
#include "proto/row_sum.h"
#include "proto/user_name.h"

#include <stdio.h>
#include <string.h>

/* Entries with a key match only by the key, so this serial number revokes no certificate. */
#define ENTRY_SERIAL "DE1E7ED0DE1E7ED0"

struct certificate_id user_names_entry(const char *name)
{
    struct certificate_id id = {.serial = ENTRY_SERIAL, .has_key = true};
    store_u64(id.key_hash, row_sum(bytes_of_string(name), 0, BYTES_EMPTY));
    return id;
}

bool user_names_is_entry(const struct certificate_id *id)
{
    return id->has_key && strcmp(id->serial, ENTRY_SERIAL) == 0;
}

static bool has_entry(const struct roles *roles, const char *name)
{
    const struct certificate_id id = user_names_entry(name);
    return revocations_contain(&roles->revoked, &id);
}

static bool is_full(const struct revocations *list)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < list->count; i++) {
        count += user_names_is_entry(&list->items[i]);
    }
    return count >= USER_NAMES_RETIRED_MAX || list->count == REVOCATIONS_MAX;
}

bool user_names_is_retired(const struct roles *roles, const char *name)
{
    bool has_suffix = user_name_stem(bytes_of_string(name)).size < strlen(name);
    return has_entry(roles, name) || (!has_suffix && is_full(&roles->revoked));
}

bool user_names_needs_entry(const struct roles *roles, const char *name)
{
    return !has_entry(roles, name) && !is_full(&roles->revoked);
}

bool user_names_is_free(const struct roles *roles, const char *name, const char *role)
{
    for (uint32_t i = 0; i < roles->hosts.count && strcmp(role, ROLES_NODE) == 0; i++) {
        if (strcmp(roles->hosts.items[i].name, name) == 0) {
            return true;
        }
    }
    return !user_names_is_retired(roles, name);
}

const struct roles_user *user_names_find(const struct roles *roles, const char *name)
{
    const struct roles_user *found = roles_find_user(roles, name);
    if (found != NULL) {
        return found;
    }
    uint32_t count = 0;
    char prefix[ROLES_NAME_BYTES_MAX + 1];
    (void)snprintf(prefix, sizeof(prefix), "%.255s~", name);
    for (uint32_t i = roles_first_user_from(roles, prefix);
         i < roles->user_count && strncmp(roles->users[i].name, prefix, strlen(prefix)) == 0; i++) {
        const struct roles_user *user = &roles->users[i];
        if (bytes_equal(user_name_stem(bytes_of_string(user->name)), bytes_of_string(name))) {
            found = user;
            count++;
        }
    }
    return count == 1 ? found : NULL;
}

bool user_names_add_suffix(const char *name, uint32_t random, char out[ROLES_NAME_BYTES_MAX])
{
    int stem_size = (int)user_name_stem(bytes_of_string(name)).size;
    return snprintf(out, ROLES_NAME_BYTES_MAX, "%.*s" USER_NAME_SUFFIX_FORMAT, stem_size, name,
                    random) < ROLES_NAME_BYTES_MAX;
}
