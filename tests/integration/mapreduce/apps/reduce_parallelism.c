/* Tells for each key whether another reduce ran at the same time. */
#include "meet.h"
#include <shardkv/mapreduce.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    (void)key;
    (void)value;
    for (char name = 'a'; name <= 'p'; name++) {
        mr_emit_row(emit, &name, 1, "", 0);
    }
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    const char *what = meet() ? "together" : "alone";
    (void)values;
    mr_emit_row(emit, key.data, key.size, what, strlen(what));
}

MR_APPLICATION(.map = map, .reduce = reduce);
