/* Reduce of the key "slow" ends when the test says so, by a file "go-0". */
#include "meet.h"
#include <shardkv/mapreduce.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    (void)value;
    mr_emit_row(emit, key.data, key.size, "1", 1);
    mr_emit_row(emit, "slow", 4, "1", 1);
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    enum { TRIES = 3000, PAUSE_MS = 10 };
    char path[4096];
    (void)values;
    if (key.size == 4 && memcmp(key.data, "slow", 4) == 0) {
        leave_file(test_path(path, "waits-", 0));
        (void)test_path(path, "go-", 0);
        for (int i = 0; i < TRIES && access(path, F_OK) != 0; i++) {
            (void)poll(NULL, 0, PAUSE_MS);
        }
    }
    mr_emit_row(emit, key.data, key.size, "done", 4);
}

MR_APPLICATION(.map = map, .reduce = reduce);
