/* Takes a while for each row, and emits nothing before the last of ROWS; then for each value of a key. */
#include <poll.h>
#include <shardkv/mapreduce.h>

enum { ROWS = 20, STEP_MS = 100 };

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    static int rows;
    (void)key;
    (void)poll(NULL, 0, STEP_MS);
    if (++rows == ROWS) {
        for (int i = 0; i < ROWS; i++) {
            mr_emit_row(emit, "all", 3, value.data, value.size);
        }
    }
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    struct mr_bytes value;
    while (values->next(values, &value)) {
        (void)poll(NULL, 0, STEP_MS);
    }
    mr_emit_row(emit, key.data, key.size, "", 0);
}

MR_APPLICATION(.map = map, .reduce = reduce);
