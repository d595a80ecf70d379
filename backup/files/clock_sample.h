/* Clock samples, as journals and manifests store them. docs/internals/snapshots.md describes their use. */
#ifndef BACKUP_FILES_CLOCK_SAMPLE_H
#define BACKUP_FILES_CLOCK_SAMPLE_H

#include "base/containers/array.h"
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

struct clock_samples {
    ARRAY(struct clock_sample) list; /* at most one for each group */
    bool unsupported;                /* a group's cluster version is below 0.4 */
};

/* The sample of that group and term, or NULL. */
const struct clock_sample *clock_samples_find(const struct clock_samples *samples, uint64_t group,
                                              uint64_t term);
/* Replaces *out, which is zeroed or was filled before. */
void clock_samples_copy(const struct clock_samples *samples, struct clock_samples *out);
/* Adds the sample, or replaces that of its group. */
void clock_samples_set(struct clock_samples *samples, const struct clock_sample *sample);

/* A point that comes later than this after the previous one may hide an outage. The follower
 * records samples with such a point, and whenever they show a pause. */
enum { CLOCK_SAMPLE_LATE_POINT_MS = 2500 };

/* How much more time passed on the caller's clock than in log time between two samples of one group,
 * at most. Returns 0 unless that certainly exceeds what a failover loses. */
static inline uint64_t clock_sample_pause_ms(const struct clock_sample *earlier,
                                             const struct clock_sample *later)
{
    enum { IGNORED_US = 10 * 1000 };
    uint64_t log_us = later->stamp.time_us - earlier->stamp.time_us;
    bool paused = (int64_t)(later->earliest_us - earlier->latest_us - log_us) > IGNORED_US;
    return paused ? (later->latest_us - earlier->earliest_us - log_us) / 1000 + 1 : 0;
}

#endif
