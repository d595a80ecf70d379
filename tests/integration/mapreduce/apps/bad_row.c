/* Each line is a row; a line "crash" crashes, and a line "hang" hangs. */
#include "meet.h"
#include <shardkv/mapreduce.h>
#include <unistd.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    (void)key;
    if (value.size == 5 && memcmp(value.data, "crash", 5) == 0) {
        fprintf(stderr, "about to crash\n");
        abort();
    }
    if (value.size == 4 && memcmp(value.data, "hang", 4) == 0) {
        for (;;) {
            (void)pause();
        }
    }
    emit->count(emit, "good lines", 1);
    mr_emit_row(emit, value.data, value.size, "", 0);
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    (void)values;
    mr_emit_row(emit, key.data, key.size, "", 0);
}

MR_APPLICATION(.map = map, .reduce = reduce);
