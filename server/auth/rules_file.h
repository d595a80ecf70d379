/* The access rules in a server's data directory.
 *
 *   roles           roles_encode's bytes; absent while the cluster has no rules
 *   roles.deltas    the *journal*: later deltas (cluster/policy/roles/delta.h); often absent
 *   roles.check     u32 CRC-32C of both files (0 without them); any other content invalidates them
 *   roles.outdated  empty; `recover` creates it because the disk may have missed changes
 *
 * The checksum is written first, so an interrupted save leaves rules that are not trusted. */
#ifndef AUTH_RULES_FILE_H
#define AUTH_RULES_FILE_H

#include "base/vfs/vfs.h"
#include "cluster/policy/roles.h"

enum rules_file_state {
    RULES_FILE_VALID,
    RULES_FILE_OUTDATED,
    RULES_FILE_MISSING,  /* a new disk, or one of an older release that has received no rules */
    RULES_FILE_MISMATCH, /* readable, but the checksum does not confirm it */
    RULES_FILE_CORRUPT,
};

/* `out` is initialized, and receives whatever is readable. */
enum rules_file_state rules_file_load(const struct vfs *vfs, const char *dir, struct roles *out);
/* On failure it invalidates the stored rules, so that a restart does not trust older ones. */
int rules_file_save(const struct vfs *vfs, const char *dir, const struct roles *roles) MUST_USE;

/* Zeroed, it has no space, so the first save of a process writes all rules. */
struct rules_journal {
    uint32_t checksum;
    size_t size_bytes;
    size_t free_bytes; /* until the rules are written again */
};
/* rules_file_save, which also starts an empty journal. */
int rules_file_restart(const struct vfs *vfs, const char *dir, const struct roles *roles,
                       struct rules_journal *journal) MUST_USE;
/* The deltas must continue the stored rules, and fit. Fails like rules_file_save. */
int rules_file_append(const struct vfs *vfs, const char *dir, struct rules_journal *journal,
                      struct bytes deltas) MUST_USE;
/* Needs no free space. */
void rules_file_invalidate(const struct vfs *vfs, const char *dir);
int rules_file_mark_outdated(const struct vfs *vfs, const char *dir) MUST_USE;

#endif
