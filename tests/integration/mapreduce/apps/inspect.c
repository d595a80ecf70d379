/* Each input value is a text written backwards, so that the input itself is no match. Emits the
 * row's key if the process has that text in its memory, or can open a file of that name. */
#include <shardkv/mapreduce.h>

#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { REGION_BYTES_MAX = 128 << 20 }; /* skips the empty buffer for emitted rows */

static bool region_has(const char *region, size_t size, struct mr_bytes reversed)
{
    const char *last = (const char *)reversed.data + reversed.size - 1;
    for (size_t at = 0; at + reversed.size <= size; at++) {
        size_t same = 0;
        while (same < reversed.size && region[at + same] == *(last - same)) {
            same++;
        }
        if (same == reversed.size) {
            return true;
        }
    }
    return false;
}

static bool memory_has(struct mr_bytes reversed)
{
    char line[1024], mode[5];
    void *from, *to;
    bool found = false;
    FILE *maps = fopen("/proc/self/maps", "re");
    if (maps == NULL) {
        abort();
    }
    while (!found && fgets(line, sizeof(line), maps) != NULL) {
        if (sscanf(line, "%p-%p %4s", &from, &to, mode) == 3 && mode[1] == 'w') {
            size_t size = (size_t)((char *)to - (char *)from);
            found = size <= REGION_BYTES_MAX && region_has(from, size, reversed);
        }
    }
    (void)fclose(maps);
    return found;
}

static bool can_open(struct mr_bytes reversed)
{
    char path[1024] = "";
    for (size_t i = 0; i < reversed.size && i + 1 < sizeof(path); i++) {
        path[i] = ((const char *)reversed.data)[reversed.size - 1 - i];
    }
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    return fd >= 0 && close(fd) == 0;
}

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    if (memory_has(value) || can_open(value)) {
        mr_emit_row(emit, key.data, key.size, "", 0);
    }
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    (void)values;
    mr_emit_row(emit, key.data, key.size, "found", strlen("found"));
}

MR_APPLICATION(.map = map, .reduce = reduce);
