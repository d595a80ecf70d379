/* A cluster's *policy* as a backup stores it: users, roles, quotas and the authorization switch.
 * This module treats the encoded policy (roles_encode) as opaque.
 *
 * A record is: varint version, varint time_ms, sized data. The manifest has one record in base64.
 * The journal has one before the first point of each file, and one after each change. Since 0.4, a
 * record ends with the two varints of `unseen`, which version 0.3 ignores.
 *
 * Version 0.2 rejects unknown journal items, but ignores the time of a JOURNAL_GROUP item. So a
 * record is split over such items, which repeat the group of shard 0. Their `time_ms` has
 *
 *   bits 0-2   the number of bytes, 1 to 7
 *   bit 3      set in the first item of a record
 *   bit 4      set in the last item
 *   bits 8-63  the bytes, little-endian
 *
 * The checksums of the manifest and the journal cover the records. Not thread-safe. */
#ifndef BACKUP_FILES_SAVED_POLICY_H
#define BACKUP_FILES_SAVED_POLICY_H

#include "base/bytes.h"
#include <stdbool.h>

struct journal_item;
struct journal_writer;

/* A period between two polls of the follower, in Unix milliseconds by its clock. Zeroed: none. */
struct policy_gap {
    uint64_t from_ms, to_ms;
};
#define POLICY_GAP_OPEN UINT64_MAX /* as `to_ms`: the controllers have not answered again yet */

/* A zeroed struct means that nothing was recorded, as in a backup of version 0.2. */
struct saved_policy {
    bool recorded;
    uint64_t version;
    uint64_t time_ms; /* the Unix time from which it applies */
    struct buf data;  /* empty: authorization was on, and the backup's user was no administrator */
    struct policy_gap unseen; /* in which the policy changed any number of times */
};

static inline bool saved_policy_is_denied(const struct saved_policy *policy)
{
    return policy->recorded && policy->data.size == 0;
}

void saved_policy_deinit(struct saved_policy *policy);
/* Copies `other` to `policy` if it has a later version, or data that `policy` lacks. */
void saved_policy_update(struct saved_policy *policy, const struct saved_policy *other);

char *saved_policy_to_text(const struct saved_policy *policy); /* gives */
/* Replaces *out, which is initialized. Returns false if `text` is NULL or not a record. */
bool saved_policy_from_text(const char *text, struct saved_policy *out);

/* `group` is the journal's current group of shard 0. */
void saved_policy_write(const struct saved_policy *policy, struct journal_writer *writer,
                        uint64_t group);
/* Call it with each item in order. `partial` holds the incomplete record between calls. Returns
 * true, and replaces the initialized *out, if the item completes a record. */
bool saved_policy_read(const struct journal_item *item, struct buf *partial,
                       struct saved_policy *out);

#endif
