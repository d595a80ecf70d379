/* The text of a file or a pipe, piece by piece, however it is compressed or encoded: UTF-8 comes out,
 * without a byte order mark, and lines are counted. Holds one piece and what somebody looks
 * ahead at, never the file. One thread. */
#ifndef CLIENT_CTL_ROWS_SOURCE_H
#define CLIENT_CTL_ROWS_SOURCE_H

#include "base/bytes.h"
#include "backup/formats/decompress.h"
#include <signal.h>

/* UTF-16 or UTF-32 that is damaged comes out as bytes that are no UTF-8, so that the row is refused. */
enum source_coding {
    SOURCE_UNKNOWN,
    SOURCE_UTF8,
    SOURCE_UTF16_LE,
    SOURCE_UTF16_BE,
    SOURCE_UTF32_LE,
    SOURCE_UTF32_BE,
};

struct source {
    int fd;
    const volatile sig_atomic_t
        *stop; /* not 0: the reading ends, as if the input did; may be NULL */
    bool needs_mark; /* set before reading: assume UTF-16 or UTF-32 only after a byte order mark */
    struct decompressor *decompressor; /* NULL: the input is not compressed */
    struct buf compressed;
    struct bytes pending; /* the part of `compressed` that is not consumed yet */
    enum source_coding coding;
    struct buf raw;  /* read and not decoded yet; UTF-16 and UTF-32 only */
    struct buf text; /* decoded; from `at` on not taken yet */
    size_t at;
    uint64_t line; /* of text[at], from 1. \n, \r\n and \r alone end one */
    bool after_return;
    uint64_t read_bytes;
    bool ended;
    int error; /* errno of a read that failed; 0: none did */
    char error_text[96];
};

void source_init(struct source *source, int fd, const volatile sig_atomic_t *stop);
void source_deinit(struct source *source);

/* A checksum follows the data that it protects. If the input is a compressed regular file, this
 * reads it once and rewinds, so that corruption sets `error` before any text is returned. Call it
 * before reading. */
void source_verify(struct source *source);

/* What is decoded and not taken yet; valid until the next call. */
struct bytes source_ahead(const struct source *source);
/* Reads once more behind it. False: there is nothing more. */
bool source_read_on(struct source *source);

/* The next byte; -1: the end. */
static inline int source_peek(struct source *source)
{
    while (source->at == source->text.size) {
        if (!source_read_on(source)) {
            return -1;
        }
    }
    return source->text.data[source->at];
}

static inline int source_take(struct source *source)
{
    int byte = source_peek(source);
    if (byte >= 0) {
        source->at++;
        source->line += byte == '\r' || (byte == '\n' && !source->after_return);
        source->after_return = byte == '\r';
    }
    return byte;
}

/* Passes over a byte order mark, as it stands between files that were put into one. */
void source_skip_mark(struct source *source);

/* The rest of a line into `out`, without its end, up to `size_max` bytes (the others are dropped
 * and make the result false). Only \n ends it here. */
bool source_take_line(struct source *source, size_t size_max, struct buf *out);
/* The same where \r alone ends a line, too. (In JSON it may stand between two words.) */
bool source_take_plain_line(struct source *source, size_t size_max, struct buf *out);

#endif
