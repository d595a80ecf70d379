/* Each line becomes 128 MiB of rows, all keys different. Map and reduce fail when their process has more memory of its
 * own than they should need. */
#include "meet.h"
#include <shardkv/mapreduce.h>

enum {
    ROWS = 128 * 1024,
    VALUE_BYTES = 1024,
    ROWS_A_LOOK = 4096,
    MAP_KIB_MAX = 160 * 1024,
    REDUCE_KIB_MAX = 32 * 1024
};

/* What was read from files does not count: the system takes it back when it needs it. */
static void check_memory(long kib_max)
{
    char line[256];
    long kib = -1;
    FILE *status = fopen("/proc/self/status", "re");
    while (status != NULL && fgets(line, sizeof(line), status) != NULL) {
        (void)sscanf(line, "RssAnon: %ld kB", &kib);
    }
    if (status == NULL || fclose(status) != 0 || kib < 0 || kib > kib_max) {
        fprintf(stderr, "%ld KiB of memory, and %ld should be enough\n", kib, kib_max);
        abort();
    }
}

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    char name[64], text[VALUE_BYTES] = "";
    (void)key;
    for (unsigned i = 0; i < ROWS; i++) {
        int size = snprintf(name, sizeof(name), "%08x %.*s", i * 2654435761u, (int)value.size,
                            (const char *)value.data);
        mr_emit_row(emit, name, (size_t)size, text, sizeof(text));
        if (i % ROWS_A_LOOK == 0) {
            check_memory(MAP_KIB_MAX);
        }
    }
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    static unsigned keys;
    struct mr_bytes value;
    (void)key;
    if (keys++ % ROWS_A_LOOK == 0) {
        check_memory(REDUCE_KIB_MAX);
    }
    while (values->next(values, &value)) {
        emit->count(emit, "values", value.size == VALUE_BYTES);
    }
}

MR_APPLICATION(.map = map, .reduce = reduce);
