/* See cpu_count.h. */
#include "base/threads/cpu_count.h"

#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TEXT_BYTES = 8192 };

static const struct {
    const char *marker; /* precedes the path in /proc/self/cgroup */
    const char *mount;
} hierarchies[] = {
    {":cpu,cpuacct:", "/sys/fs/cgroup/cpu"},
    {":cpuacct,cpu:", "/sys/fs/cgroup/cpu"},
    {":cpu:", "/sys/fs/cgroup/cpu"},
    {"0::", "/sys/fs/cgroup"},
};

/* Returns `text`, which is empty if the file cannot be read. */
static char *read_text(const char *directory, const char *name, char text[TEXT_BYTES])
{
    char path[PATH_MAX];
    bool fits = (size_t)snprintf(path, sizeof(path), "%s/%s", directory, name) < sizeof(path);
    int file = fits ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    ssize_t size = 0;
    if (file >= 0) {
        size = read(file, text, TEXT_BYTES - 1);
        close(file);
    }
    text[size > 0 ? size : 0] = '\0';
    return text;
}

/* An unlimited quota is "max" in cgroup v2, and -1 in v1. */
static uint32_t apply_quota(const char *directory, uint32_t count)
{
    char text[TEXT_BYTES];
    char *rest = NULL;
    long long quota_us = strtoll(read_text(directory, "cpu.max", text), &rest, 10);
    long long period_us = strtoll(rest, NULL, 10);
    if (text[0] == '\0') {
        quota_us = strtoll(read_text(directory, "cpu.cfs_quota_us", text), NULL, 10);
        period_us = strtoll(read_text(directory, "cpu.cfs_period_us", text), NULL, 10);
    }
    long long cpus = quota_us > 0 && period_us > 0 ? (quota_us - 1) / period_us + 1 : count;
    return cpus < count ? (uint32_t)cpus : count;
}

/* Walks up to the mount point, which may be the only directory that a container has. */
static uint32_t lowest_quota(const char *root, const char *mount, const char *path)
{
    uint32_t count = UINT32_MAX;
    char directory[PATH_MAX];
    if ((size_t)snprintf(directory, sizeof(directory), "%s%s%.*s", root, mount,
                         (int)strcspn(path, "\n"), path) >= sizeof(directory)) {
        return count;
    }
    char *below_mount = directory + strlen(root) + strlen(mount);
    for (char *end = strchr(below_mount, '\0'); end != NULL; end = strrchr(below_mount, '/')) {
        *end = '\0';
        count = apply_quota(directory, count);
    }
    return count;
}

uint32_t cpu_count_quota(const char *root)
{
    char text[TEXT_BYTES];
    read_text(root, "proc/self/cgroup", text);
    for (size_t i = 0; i < sizeof(hierarchies) / sizeof(hierarchies[0]); i++) {
        const char *at = strstr(text, hierarchies[i].marker);
        if (at != NULL) {
            return lowest_quota(root, hierarchies[i].mount, at + strlen(hierarchies[i].marker));
        }
    }
    return UINT32_MAX;
}

uint32_t cpu_count(void)
{
    cpu_set_t mask; /* too small for a machine with more than 1,024 CPUs */
    long allowed = sched_getaffinity(0, sizeof(mask), &mask) == 0 ? CPU_COUNT(&mask)
                                                                  : sysconf(_SC_NPROCESSORS_ONLN);
    uint32_t count = allowed > 1 ? (uint32_t)allowed : 1;
    uint32_t quota = cpu_count_quota("");
    return quota < count ? quota : count;
}
