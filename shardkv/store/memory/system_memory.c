/* See system_memory.h. */
#include "shardkv/store/memory/system_memory.h"

#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

enum { TEXT_BYTES = 8192, AVAILABLE_SHARE = 8, OVERCOMMIT_NEVER = 2, KIB = 1024 };

struct cgroup_version {
    const char *marker; /* precedes the path in /proc/self/cgroup */
    const char *mount;
    const char *limit, *throttle_limit, *usage;
    const char *reclaimable[3]; /* fields of memory.stat */
};

static const struct cgroup_version versions[] = {
    {":memory:",
     "/sys/fs/cgroup/memory",
     "memory.limit_in_bytes",
     NULL,
     "memory.usage_in_bytes",
     {"\ntotal_active_file ", "\ntotal_inactive_file "}},
    {"0::",
     "/sys/fs/cgroup",
     "memory.max",
     "memory.high",
     "memory.current",
     {"\nactive_file ", "\ninactive_file ", "\nslab_reclaimable "}},
};

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* The text is empty if the file cannot be read. */
static void read_text(const char *directory, const char *name, char text[TEXT_BYTES])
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
}

static uint64_t number_after(const char *text, const char *label, uint64_t fallback)
{
    const char *at = strstr(text, label);
    if (at == NULL) {
        return fallback;
    }
    at += strlen(label);
    char *end = NULL;
    uint64_t number = strtoull(at, &end, 10);
    return end == at ? fallback : smaller(number, MEMORY_UNLIMITED);
}

static uint64_t read_number(const char *directory, const char *name, uint64_t fallback)
{
    char text[TEXT_BYTES];
    read_text(directory, name, text);
    return number_after(text, "", fallback);
}

static void note_usage(struct system_memory *memory, uint64_t limit_bytes, uint64_t used_bytes)
{
    int64_t spare = (int64_t)(limit_bytes - limit_bytes / AVAILABLE_SHARE) - (int64_t)used_bytes;
    memory->spare_bytes = spare < memory->spare_bytes ? spare : memory->spare_bytes;
}

static void read_machine(const char *root, struct system_memory *memory)
{
    char text[TEXT_BYTES];
    read_text(root, "proc/meminfo", text);
    uint64_t total = number_after(text, "MemTotal:", MEMORY_UNLIMITED / KIB);
    uint64_t available = smaller(total, number_after(text, "MemAvailable:", total));
    memory->machine_bytes = total * KIB;
    note_usage(memory, total * KIB, (total - available) * KIB);
    if (read_number(root, "proc/sys/vm/overcommit_memory", 0) == OVERCOMMIT_NEVER) {
        uint64_t limit = number_after(text, "CommitLimit:", total);
        uint64_t committed = smaller(limit, number_after(text, "Committed_AS:", 0));
        memory->address_space_bytes = (limit - committed) * KIB;
    }
}

static void read_cgroup(const char *directory, const struct cgroup_version *version,
                        struct system_memory *memory)
{
    uint64_t limit = read_number(directory, version->limit, MEMORY_UNLIMITED);
    if (version->throttle_limit != NULL) {
        limit = smaller(limit, read_number(directory, version->throttle_limit, MEMORY_UNLIMITED));
    }
    if (limit >= memory->machine_bytes) {
        return;
    }
    memory->cgroup_bytes = smaller(memory->cgroup_bytes, limit);
    char stat[TEXT_BYTES];
    read_text(directory, "memory.stat", stat);
    uint64_t used = stat[0] == '\0' ? 0 : read_number(directory, version->usage, 0);
    size_t count = sizeof(version->reclaimable) / sizeof(version->reclaimable[0]);
    for (size_t i = 0; i < count && version->reclaimable[i] != NULL; i++) {
        used -= smaller(used, number_after(stat, version->reclaimable[i], 0));
    }
    note_usage(memory, limit, used);
}

/* Walks up to the mount point. A container may have only that directory, whatever the path says. */
static void read_hierarchy(const char *root, const char *path, const struct cgroup_version *version,
                           struct system_memory *memory)
{
    char directory[PATH_MAX];
    if ((size_t)snprintf(directory, sizeof(directory), "%s%s%.*s", root, version->mount,
                         (int)strcspn(path, "\n"), path) >= sizeof(directory)) {
        return;
    }
    char *below_mount = directory + strlen(root) + strlen(version->mount);
    for (char *end = strchr(below_mount, '\0'); end != NULL; end = strrchr(below_mount, '/')) {
        *end = '\0';
        read_cgroup(directory, version, memory);
    }
}

struct system_memory system_memory_read(const char *root)
{
    struct system_memory memory = {MEMORY_UNLIMITED, MEMORY_UNLIMITED, MEMORY_UNLIMITED,
                                   (int64_t)MEMORY_UNLIMITED};
    read_machine(root, &memory);
    char text[TEXT_BYTES];
    read_text(root, "proc/self/cgroup", text);
    for (size_t i = 0; i < sizeof(versions) / sizeof(versions[0]); i++) {
        const char *at = strstr(text, versions[i].marker);
        if (at != NULL) {
            read_hierarchy(root, at + strlen(versions[i].marker), &versions[i], &memory);
            break;
        }
    }
    struct rlimit all;
    struct rlimit data;
    if (getrlimit(RLIMIT_AS, &all) == 0 && getrlimit(RLIMIT_DATA, &data) == 0) {
        memory.address_space_bytes =
            smaller(memory.address_space_bytes, smaller(all.rlim_cur, data.rlim_cur));
    }
    return memory;
}

uint64_t system_memory_resident_bytes(void)
{
    char text[TEXT_BYTES];
    read_text("/proc/self", "statm", text);
    return number_after(text, " ", 0) * (uint64_t)getpagesize();
}
