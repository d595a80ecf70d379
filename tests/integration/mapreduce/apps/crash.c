/* Counts words as wc does, and dies now and then, in map and in reduce: by exit, by abort, or slowly. */
#include "meet.h"
#include <shardkv/mapreduce.h>

#include <ctype.h>
#include <stdint.h>

/* Returns the next byte of a fixed pseudo-random sequence, which FAULT_SEED overrides. All runners
 * share the position in the sequence through a file, so a retried task gets a new byte. */
static unsigned char next_random_byte(void)
{
    char path[4096];
    int fd = open(test_path(path, "draws-", 0), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0666);
    if (fd < 0 || write(fd, ".", 1) != 1) {
        abort();
    }
    uint64_t position = (uint64_t)lseek(fd, 0, SEEK_CUR);
    (void)close(fd);
    const char *text = getenv("FAULT_SEED");
    uint64_t seed = text != NULL ? strtoull(text, NULL, 10) : 0;
    /* Multiples of the golden ratio are spread evenly, so even a short run has each outcome. */
    return (unsigned char)(((seed + position) * 0x9e3779b97f4a7c15ull) >> 56);
}

static void perhaps_crash(void)
{
    enum { SLOW_MS = 400 };
    unsigned char dice = next_random_byte();
    if (dice < 50) {
        exit(1);
    }
    if (dice < 75) {
        abort();
    }
    (void)poll(NULL, 0, dice < 150 ? SLOW_MS : 0);
}

static void map(struct mr_bytes key, struct mr_bytes value, struct mr_emit *emit)
{
    const char *at = value.data, *end = at + value.size;
    (void)key;
    while (at < end) {
        const char *word = at;
        while (at < end && isalpha((unsigned char)*at)) {
            at++;
        }
        if (at > word) {
            mr_emit_row(emit, word, (size_t)(at - word), "1", 1);
        }
        at += at == word;
    }
    perhaps_crash();
}

static void reduce(struct mr_bytes key, struct mr_values *values, struct mr_emit *emit)
{
    static int keys;
    char text[24];
    int count = 0;
    struct mr_bytes value;
    while (values->next(values, &value)) {
        count++;
    }
    int size = snprintf(text, sizeof(text), "%d", count);
    mr_emit_row(emit, key.data, key.size, text, (size_t)size);
    if (keys++ == 10) {
        perhaps_crash();
    }
}

MR_APPLICATION(.map = map, .reduce = reduce);
