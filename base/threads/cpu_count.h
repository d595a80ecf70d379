/* The number of CPUs that this process can use, for sizing thread pools. Both functions read
 * files, so call them at startup. */
#ifndef BASE_THREADS_CPU_COUNT_H
#define BASE_THREADS_CPU_COUNT_H

#include <stdint.h>

/* The CPUs in the calling thread's affinity mask, or the cgroup quota if that is lower. At least
 * 1. */
uint32_t cpu_count(void);

/* The lowest CPU quota of the process's cgroup (v1 or v2) and its ancestors, rounded up to whole
 * CPUs. UINT32_MAX if there is none. `root` is the prefix of /proc and /sys, normally "". */
uint32_t cpu_count_quota(const char *root);

#endif
