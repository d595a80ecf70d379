/* Word count: how often each word is in the input. To build it from the root of the source tree:
 *
 *     cc -shared -fPIC -I. -o wc.so mapreduce/apps/wc.c mapreduce/apps/words.c -lunistring */
#include <shardkv/mapreduce.h>

#include "mapreduce/apps/words.h"

#include <stdio.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    (void)key;
    words_emit(value, (struct mr_bytes){"1", 1}, emit);
}

static void add(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    unsigned long long total = 0;
    struct mr_bytes value;
    char text[24];
    while (values->next(values, &value)) {
        unsigned long long count = 0;
        for (size_t i = 0; i < value.size; i++) {
            count = 10 * count + (unsigned long long)(((const char *)value.data)[i] - '0');
        }
        total += count;
    }
    int size = snprintf(text, sizeof(text), "%llu", total);
    mr_emit_row(emit, key.data, key.size, text, (size_t)size);
}

MR_APPLICATION(.map = map, .reduce = add, .combine = add);
