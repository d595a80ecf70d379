/* For LD_PRELOAD: the process sees PRETENDED_CORES cores, so a node gets the groups of a larger machine. */
#include <sched.h>
#include <stdlib.h>

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set)
{
    (void)pid;
    const char *text = getenv("PRETENDED_CORES");
    unsigned long count = text != nullptr ? strtoul(text, nullptr, 10) : 1;
    CPU_ZERO_S(size, set);
    for (unsigned long core = 0; core < count; core++) {
        CPU_SET_S(core, size, set);
    }
    return 0;
}
