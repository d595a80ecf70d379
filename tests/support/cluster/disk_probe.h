/* How long the disk under a cluster takes for one small write while the cluster works: what a client
 * waited for that long it waited for at the disk, whatever the servers did. */
#ifndef TESTS_CLUSTER_DISK_PROBE_H
#define TESTS_CLUSTER_DISK_PROBE_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>

struct disk_probe {
    pthread_t thread;
    atomic_bool stop;
    int file;
    uint64_t syncs;         /* both are there for others after disk_probe_stop */
    double slowest_seconds; /* of one */
};

/* Writes 4 KiB and syncs them every few milliseconds, from now on, in a file without a name in `dir`. */
void disk_probe_start(struct disk_probe *probe, const char *dir);
void disk_probe_stop(struct disk_probe *probe);

#endif
