/* The evidence by which a machine is judged. plan_fitness.c turns it into one verdict for each node. */
#ifndef PLACEMENT_FITNESS_H
#define PLACEMENT_FITNESS_H

#include <stdbool.h>
#include <stdint.h>

/* The numbers are stored, as bits of topology_node.unfit_signals. */
enum fitness_signal {
    FITNESS_UNREACHABLE = 0,
    FITNESS_DISK_SPACE = 1,
    FITNESS_SYNC_LATENCY = 2,
    FITNESS_REPLICATION_LAG = 3,
    FITNESS_CLOCK_OFFSET = 4,
    FITNESS_MEMORY_PRESSURE = 5,
    FITNESS_CERTIFICATE = 6,
    FITNESS_SIGNAL_COUNT
};

enum {
    FITNESS_UNREACHABLE_MS = 3000, /* of a replica that runs, but does not answer the controller */
    FITNESS_SYNC_US = 100000,
    FITNESS_SYNC_TIMES_MEDIAN = 3, /* a slow disk exceeds both limits */
    FITNESS_LAG_MS = 10000,
    FITNESS_CLOCK_MS = 2000,
    FITNESS_MEMORY_STALL_PERCENT = 10,
    FITNESS_CERTIFICATE_MS = 60000, /* or a tenth of the lifetime, if that is less */

    FITNESS_CONFIRM_MS = 2000,  /* a signal lasts this long before the node is unfit */
    FITNESS_RECOVER_MS = 30000, /* and is absent this long before it is fit again */
    FITNESS_DOUBLINGS_MAX = 8,  /* of that time, one for each relapse */
    FITNESS_RELAPSE_MS = 10 * 60000,
};

/* What a node measures. All zero is a fit machine. */
struct node_vitals {
    bool is_unreachable;
    uint64_t disk_reserve_bytes;
    uint64_t sync_us;
    bool sync_fails;
    int64_t clock_offset_ms; /* ahead of the cluster's median */
    uint64_t memory_stall_percent;
    uint64_t certificate_expires_ms; /* 0: it has no certificate */
};

/* A controller leader's memory of a node. Times are those of cluster_view.now_ms. */
struct node_fitness {
    uint64_t node_id;
    uint32_t signals;        /* bits; those that the last round saw */
    uint64_t since_ms;       /* when `signals` last became zero or nonzero */
    uint64_t worse_ms;       /* for how long it has had a signal that most nodes lack */
    uint64_t worse_total_ms; /* the same, summed since it was last fit */
    uint64_t recovered_ms;   /* when it last became fit; 0: never */
    uint32_t former_signals; /* of that verdict */
    uint32_t relapse_count;  /* since the node's last restart or silence */
};

static inline bool fitness_has(uint32_t signals, enum fitness_signal signal)
{
    return (signals >> signal & 1) != 0;
}

#endif
