/* Counts files. The first map of in/0.txt never ends; another one does. */
#include "meet.h"
#include <shardkv/mapreduce.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    char path[4096];
    (void)value;
    if (key.size == 8 && memcmp(key.data, "in/0.txt", 8) == 0 &&
        access(test_path(path, "stuck-", 0), F_OK) != 0) {
        leave_file(path);
        (void)pause(); /* until it is killed */
    }
    mr_emit_row(emit, "files", 5, "1", 1);
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    int count = 0;
    char text[16];
    struct mr_bytes value;
    while (values->next(values, &value)) {
        count++;
    }
    int size = snprintf(text, sizeof(text), "%d", count);
    mr_emit_row(emit, key.data, key.size, text, (size_t)size);
}

MR_APPLICATION(.map = map, .reduce = reduce);
