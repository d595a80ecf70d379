/* Each map leaves a file; reduce tells how many there are. */
#include "meet.h"
#include <shardkv/mapreduce.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    enum { WORK_MS = 300 };
    static long calls;
    char path[4096], name[64];
    (void)key;
    (void)value;
    (void)snprintf(name, sizeof(name), "call-%ld-", calls++);
    leave_file(test_path(path, name, getpid()));
    (void)poll(NULL, 0, WORK_MS);
    mr_emit_row(emit, "a", 1, "x", 1);
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    char text[16];
    (void)values;
    int size = snprintf(text, sizeof(text), "%d", count_files("call-"));
    mr_emit_row(emit, key.data, key.size, text, (size_t)size);
}

MR_APPLICATION(.map = map, .reduce = reduce);
