/* Tells for each map whether another one ran at the same time. */
#include "meet.h"
#include <shardkv/mapreduce.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    const char *what = meet() ? "together" : "alone";
    (void)value;
    mr_emit_row(emit, what, strlen(what), key.data, key.size);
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
