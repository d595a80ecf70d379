/* See job_access.h.
 *
 * A job stores no credential: its ID ends with a hash of the submitter's name. Its private records
 * hold a random 128-bit ticket, which workers need to fetch each other's intermediate data. Workers
 * also check the submitter's permissions before each task, and before they store its result or log. */
#include "server/auth/job_access.h"

#include "base/assert.h"
#include <openssl/sha.h>
#include <stdio.h>
#include <string.h>

enum { SHARED_BYTES_MAX = 96 }; /* enough for the kind and the ID in any key */

static_assert((int)JOB_QUERY_PREFIX_BYTES_MAX >= (int)ROLES_PREFIX_BYTES_MAX,
              "truncating the prefix of a query must not change the answer");

void job_access_owner_tag(const char *user, char out[JOB_OWNER_TAG_BYTES + 1])
{
    uint8_t hash[SHA256_DIGEST_LENGTH];
    (void)SHA256((const uint8_t *)user, strlen(user), hash);
    for (size_t i = 0; i < JOB_OWNER_TAG_BYTES / 2; i++) {
        (void)snprintf(out + 2 * i, 3, "%02x", hash[i]);
    }
}

static bool starts_with(struct bytes key, const char *prefix)
{
    return bytes_has_prefix(key, bytes_of_string(prefix));
}

/* Removes the bytes before `separator`, and the separator, from *rest. Returns the former. */
static struct bytes take_field(struct bytes *rest, char separator)
{
    struct bytes field = *rest;
    const uint8_t *end = field.size > 0 ? memchr(field.data, separator, field.size) : NULL;
    if (end == NULL) {
        *rest = BYTES_EMPTY;
        return field;
    }
    field.size = (size_t)(end - field.data);
    *rest = bytes_of(end + 1, rest->size - field.size - 1);
    return field;
}

static bool touches_job_keys(const struct claim *claim)
{
    const struct roles_range *range = &claim->range;
    const struct bytes reserved = bytes_of_string(JOB_OWN_PREFIX);
    if (claim->is_key || range->prefix.size >= reserved.size) {
        return bytes_has_prefix(range->prefix, reserved);
    }
    bool ends_before = range->before.size > 0 && bytes_compare(range->before, reserved) <= 0;
    bool begins_after =
        bytes_compare(range->after, reserved) > 0 && !bytes_has_prefix(range->after, reserved);
    return bytes_has_prefix(reserved, range->prefix) && !ends_before && !begins_after;
}

/* A prefix that all keys of the range share. Clients send a prefix scan as two bounds, of which the
 * upper one is the prefix with its last byte incremented. */
static struct bytes shared_prefix(const struct roles_range *range, uint8_t space[SHARED_BYTES_MAX])
{
    size_t size = range->before.size < SHARED_BYTES_MAX ? range->before.size : SHARED_BYTES_MAX;
    for (; size > range->prefix.size; size--) {
        memcpy(space, range->before.data, size);
        if (size == range->before.size) {
            space[size - 1]--;
        }
        if (roles_range_is_within(range, bytes_of(space, size))) {
            return bytes_of(space, size);
        }
    }
    return range->prefix;
}

static bool owns(const struct roles_user *user, struct bytes key)
{
    if (!starts_with(key, JOB_TAG) && !starts_with(key, JOB_FILE_PREFIX)) {
        return false;
    }
    struct bytes id = key;
    (void)take_field(&id, starts_with(key, JOB_TAG) ? '/' : ':');
    if (id.size < JOB_OWNED_ID_BYTES) {
        return false;
    }
    /* A separator in the serial number would put the key below the ID of another job. */
    for (size_t i = 0; i <= JOB_SERIAL_BYTES; i++) {
        if (id.data[i] == '\0' || strchr(JOB_ID_ALPHABET, id.data[i]) == NULL) {
            return false;
        }
    }
    char tag[JOB_OWNER_TAG_BYTES + 1];
    job_access_owner_tag(user->name, tag);
    return memcmp(id.data + JOB_SERIAL_BYTES + 1, tag, JOB_OWNER_TAG_BYTES) == 0;
}

static bool may_use_all_jobs(const struct roles *roles, const struct roles_user *user, bool writes)
{
    for (uint32_t i = 0; i < user->role_count; i++) {
        if (strcmp(user->roles[i], JOB_WORKER_ROLE) == 0) {
            return true;
        }
    }
    const struct roles_range all = {0};
    return roles_may_range(roles, user, RIGHT_READ, &all) &&
           (!writes || roles_may_range(roles, user, RIGHT_WRITE, &all));
}

static bool answer_query(const struct roles *roles, const struct roles_user *caller,
                         struct bytes key)
{
    struct bytes rest = key;
    (void)take_field(&rest, '/'); /* the kind */
    (void)take_field(&rest, '/'); /* the ID */
    struct bytes action = take_field(&rest, '/');
    struct bytes user = take_field(&rest, ' ');
    char name[ROLES_NAME_BYTES_MAX] = "";
    if (user.size == 0 || user.size >= sizeof(name)) {
        return false;
    }
    memcpy(name, user.data, user.size);
    const struct roles_user *owner = roles_find_user(roles, name);
    if (owner == NULL || !owns(owner, key) ||
        !roles_may_key(roles, owner, RIGHT_WRITE, bytes_of_string(JOB_TAG))) {
        return false;
    }
    const struct roles_range range = {.prefix = rest};
    if (bytes_equal(action, bytes_of_string(JOB_ACTION_READ))) {
        return roles_may_range(roles, owner, RIGHT_READ, &range);
    }
    if (bytes_equal(action, bytes_of_string(JOB_ACTION_WRITE))) {
        return roles_may_range(roles, owner, RIGHT_WRITE, &range);
    }
    return bytes_equal(action, bytes_of_string(JOB_ACTION_RUN)) ||
           (bytes_equal(action, bytes_of_string(JOB_ACTION_SUBMIT)) && owner == caller);
}

bool job_access_permits(const struct roles *roles, const struct roles_user *caller,
                        const struct claim *claim, char *why, size_t why_size)
{
    if (!touches_job_keys(claim)) {
        return true;
    }
    uint8_t space[SHARED_BYTES_MAX];
    struct bytes key = shared_prefix(&claim->range, space);
    bool writes = (claim->right & RIGHT_READ) == 0;
    bool is_public =
        (claim->keys_only && starts_with(key, JOB_TAG "job/")) || starts_with(key, JOB_TAG "live/");
    bool is_worker = may_use_all_jobs(roles, caller, writes);
    const char *reason = NULL;
    if (!is_worker && !(is_public && !writes) && !owns(caller, key)) {
        reason = "may use only the MapReduce keys of its own jobs; a worker needs the role "
                 "'" JOB_WORKER_ROLE "'";
    } else if (!is_worker && writes &&
               (starts_with(key, JOB_TAG "done/") || starts_with(key, JOB_QUERY_PREFIX))) {
        reason = "may not write this MapReduce key; a worker needs the role '" JOB_WORKER_ROLE "'";
    } else if (claim->is_key && !writes && starts_with(key, JOB_QUERY_PREFIX) &&
               !answer_query(roles, caller, key)) {
        reason = "asked for a permission that the job's submitter does not have";
    }
    if (reason != NULL) {
        (void)snprintf(why, why_size, "user '%.80s' %s", caller->name, reason);
    }
    return reason == NULL;
}
