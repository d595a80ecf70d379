/* Index: for each word the number of files that have it, and their names in order: "2 a.txt,b.txt". Words are those of
 * words.h. */
#include <shardkv/mapreduce.h>

#include "mapreduce/apps/words.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    words_emit(value, key, emit);
}

struct names {
    char **names;
    size_t count, capacity;
};

static int compare(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Each name once, in order. Lines of one file come one after the other, so most repetitions are seen at once. */
static struct names take_names(struct mr_values *values)
{
    struct names names = {0};
    struct mr_bytes value;
    while (values->next(values, &value)) {
        if (names.count > 0 && strlen(names.names[names.count - 1]) == value.size &&
            memcmp(names.names[names.count - 1], value.data, value.size) == 0) {
            continue;
        }
        if (names.count == names.capacity) {
            names.capacity = 2 * names.capacity + 8;
            names.names = realloc(names.names, names.capacity * sizeof(char *));
        }
        char *name = names.names != NULL ? malloc(value.size + 1) : NULL;
        if (name == NULL) {
            abort(); /* the task is run again, perhaps where there is more memory */
        }
        memcpy(name, value.data, value.size);
        name[value.size] = '\0';
        names.names[names.count++] = name;
    }
    if (names.count > 0) {
        qsort(names.names, names.count, sizeof(char *), compare);
    }
    size_t kept = 0;
    for (size_t i = 0; i < names.count; i++) {
        if (kept > 0 && strcmp(names.names[kept - 1], names.names[i]) == 0) {
            free(names.names[i]);
        } else {
            names.names[kept++] = names.names[i];
        }
    }
    names.count = kept;
    return names;
}

static void free_names(struct names *names)
{
    for (size_t i = 0; i < names->count; i++) {
        free(names->names[i]);
    }
    free(names->names);
}

static void combine(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    struct names names = take_names(values);
    for (size_t i = 0; i < names.count; i++) {
        mr_emit_row(emit, key.data, key.size, names.names[i], strlen(names.names[i]));
    }
    free_names(&names);
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    struct names names = take_names(values);
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        abort();
    }
    fprintf(out, "%zu ", names.count);
    for (size_t i = 0; i < names.count; i++) {
        fprintf(out, "%s%s", i > 0 ? "," : "", names.names[i]);
    }
    if (fclose(out) != 0) {
        abort();
    }
    mr_emit_row(emit, key.data, key.size, text, size);
    free(text);
    free_names(&names);
}

MR_APPLICATION(.map = map, .reduce = reduce, .combine = combine);
