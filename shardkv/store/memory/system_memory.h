/* Reads the memory limits and usage of the machine, the process's cgroups (v1 or v2) and the
 * process. `root` is prepended to /proc and /sys; it is "" except in tests. Any thread. */
#ifndef SHARDKV_STORE_MEMORY_SYSTEM_MEMORY_H
#define SHARDKV_STORE_MEMORY_SYSTEM_MEMORY_H

#include <stdint.h>

#define MEMORY_UNLIMITED ((uint64_t)1 << 60) /* also stands for a limit that cannot be read */

struct system_memory {
    uint64_t machine_bytes;
    uint64_t cgroup_bytes; /* the lowest limit of the cgroup and its ancestors */
    /* RLIMIT_AS, RLIMIT_DATA, or what can still be committed if overcommit is disabled. */
    uint64_t address_space_bytes;
    /* What can be allocated before the machine or a cgroup has less than an eighth of its memory
     * available. The page cache counts as available. Negative: the size of the shortage. */
    int64_t spare_bytes;
};

struct system_memory system_memory_read(const char *root);
/* The process's resident set size; 0 if it cannot be read. */
uint64_t system_memory_resident_bytes(void);

#endif
