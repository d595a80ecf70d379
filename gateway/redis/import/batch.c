#include "gateway/redis/import/batch.h"

#include <inttypes.h>
#include <stdio.h>

struct bytes batch_digits(char text[BATCH_DIGITS], int64_t value)
{
    return bytes_of(text, (size_t)snprintf(text, BATCH_DIGITS, "%" PRId64, value));
}

void batch_begin(struct buf *out, uint32_t db, size_t argc)
{
    put_u8(out, (uint8_t)db);
    put_varint(out, argc);
}

void batch_put(struct buf *out, uint32_t db, const struct bytes *argv, size_t argc)
{
    batch_begin(out, db, argc);
    for (size_t i = 0; i < argc; i++) {
        put_sized(out, argv[i]);
    }
}

struct batch_command batch_next(struct reader *reader)
{
    struct batch_command command = {.db = get_u8(reader)};
    uint64_t argc = get_varint(reader);
    for (size_t i = 0; i < argc && !reader->failed; i++) {
        struct bytes word = get_sized(reader, SIZE_MAX);
        if (i < BATCH_WORDS) {
            command.words[i] = word;
        }
    }
    return command;
}
