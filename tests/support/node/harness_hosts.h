/* Several groups of harness.h on the same three machines, as replica hosts run them. Slot N of each
 * group is on host N. A host has one fake disk, a real shared log and a real confirm board.
 *
 * - Log writes that wait together on a host run through replica_jobs_run_shared.
 * - Frames that one host sends to another within a few microseconds form a bundle: they are delayed,
 *   duplicated or lost together. This is a model; the code of the trunk does not run.
 * - A replica that fails is closed, and the others on its host keep running. A host crashes when its
 *   disk halts, or when its shared log reports a fatal error.
 *
 * Running the time of one group runs that of all. The network calls of the first group apply to all.
 * Cutting the links of another group affects only that group.
 * Do not use the calls of harness.h that crash a slot or replace its disk.
 *
 * In addition to the checks of harness.h: a replica starts with the term, the vote and the entries
 * that it has acknowledged, and the number of files in a shared log is bounded. */
#ifndef TESTS_NODE_HARNESS_HOSTS_H
#define TESTS_NODE_HARNESS_HOSTS_H

#include "support/node/harness.h"

#define HARNESS_SHARED_DIR "shared-log"

enum { HARNESS_HOST_COUNT = 3, HARNESS_GROUPS_MAX = 4 };

struct harness_hosts;

struct harness_hosts_counters {
    uint64_t bundled_frame_count; /* frames that joined a bundle which another group began */
    uint64_t full_log_count;      /* checkpoints that ended a pause of commits */
};

/* gives; all hosts are down. A disk that halts crashes as `on_halt` says. */
struct harness_hosts *harness_hosts_create(const struct harness_options *options,
                                           uint32_t group_count, enum fake_crash on_halt);
void harness_hosts_destroy(struct harness_hosts *hosts); /* takes */
struct harness *harness_hosts_group(struct harness_hosts *hosts, uint32_t group);
const struct harness_hosts_counters *harness_hosts_counters(const struct harness_hosts *hosts);

/* Opens the shared log, unless the host is up. harness_start then starts each replica. */
void harness_host_start(struct harness_hosts *hosts, uint32_t number);
bool harness_host_is_up(const struct harness_hosts *hosts, uint32_t number);
/* Stops the replicas in order, and closes the shared log. Runs the time meanwhile. */
void harness_host_stop(struct harness_hosts *hosts, uint32_t number);
/* A host that is down can still lose power. */
void harness_host_crash(struct harness_hosts *hosts, uint32_t number, enum fake_crash how);
/* How long after a commit shared_log_maintain runs, from now on. */
void harness_host_delay_checkpoints(struct harness_hosts *hosts, uint32_t number,
                                    uint64_t delay_ns);

#endif
