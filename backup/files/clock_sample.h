/* Clock samples, as journals and manifests store them. docs/internals/backups.md describes their use. */
#ifndef BACKUP_FILES_CLOCK_SAMPLE_H
#define BACKUP_FILES_CLOCK_SAMPLE_H

#include "proto/messages/messages.h"

/* A reading of a leader's log time (Kv.Clock), in Unix microseconds by the caller's clock. */
struct clock_sample {
    uint64_t group;
    struct entry_stamp stamp;
    uint64_t earliest_us, latest_us; /* the log time was stamp.time_us at an instant in between */
    uint64_t leader_us;              /* the leader's wall clock at that instant */
    /* The caller's wall clock minus its monotonic clock. Samples that differ in this were taken before and after a
     * step of its clock, or on different machines, and cannot be compared. */
    uint64_t boot_us;
};

#endif
