/* See source.h. A byte order mark says what the text is; without one, UTF-16 is known by the zeros
 * between its first letters, since every format here begins with a letter of ASCII. */
#include "formats/import/source.h"

#include "base/codec.h"
#include <errno.h>
#include <string.h>
#include <unistd.h>

enum { PIECE_BYTES = 64 * 1024 };

void source_init(struct source *source, int fd, const volatile sig_atomic_t *stop)
{
    *source = (struct source){.fd = fd, .stop = stop, .line = 1};
}

void source_deinit(struct source *source)
{
    buf_deinit(&source->raw);
    buf_deinit(&source->text);
}

struct bytes source_ahead(const struct source *source)
{
    return source->text.size > 0
               ? bytes_of(source->text.data + source->at, source->text.size - source->at)
               : BYTES_EMPTY;
}

/* Up to a piece behind `out`; false at the end, or when reading failed. */
static bool read_piece(struct source *source, struct buf *out)
{
    uint8_t *at = buf_reserve(out, PIECE_BYTES);
    ssize_t got;
    do {
        if (source->stop != NULL && *source->stop != 0) {
            got = 0;
            break;
        }
        got = read(source->fd, at, PIECE_BYTES);
    } while (got < 0 && errno == EINTR);
    if (got <= 0) {
        source->error = got < 0 ? errno : 0;
        source->ended = true;
        return false;
    }
    out->size += (size_t)got;
    source->read_bytes += (uint64_t)got;
    return true;
}

static void drop_front(struct buf *buf, size_t size)
{
    memmove(buf->data, buf->data + size, buf->size - size);
    buf->size -= size;
}

static void choose_coding(struct source *source)
{
    struct buf *raw = &source->raw;
    while (raw->size < 3 && read_piece(source, raw)) {
    }
    const uint8_t *at = raw->data;
    size_t mark = 0;
    source->coding = SOURCE_UTF8;
    if (raw->size >= 2 && at[0] == 0xff && at[1] == 0xfe) {
        source->coding = SOURCE_UTF16_LE;
        mark = 2;
    } else if (raw->size >= 2 && at[0] == 0xfe && at[1] == 0xff) {
        source->coding = SOURCE_UTF16_BE;
        mark = 2;
    } else if (raw->size >= 3 && memcmp(at, "\xef\xbb\xbf", 3) == 0) {
        mark = 3;
    } else if (raw->size >= 2 && at[0] != 0 && at[0] < 0x80 && at[1] == 0) {
        source->coding = SOURCE_UTF16_LE;
    } else if (raw->size >= 2 && at[0] == 0 && at[1] != 0 && at[1] < 0x80) {
        source->coding = SOURCE_UTF16_BE;
    }
    if (mark > 0) {
        drop_front(raw, mark);
    }
}

/* A lone surrogate is written as if it were a character: UTF-8 has no such bytes. */
static void put_character(struct buf *out, uint32_t c)
{
    if (c < 0x80) {
        put_u8(out, (uint8_t)c);
    } else if (c < 0x800) {
        put_u8(out, (uint8_t)(0xc0 | c >> 6));
        put_u8(out, (uint8_t)(0x80 | (c & 0x3f)));
    } else if (c < 0x10000) {
        put_u8(out, (uint8_t)(0xe0 | c >> 12));
        put_u8(out, (uint8_t)(0x80 | (c >> 6 & 0x3f)));
        put_u8(out, (uint8_t)(0x80 | (c & 0x3f)));
    } else {
        put_u8(out, (uint8_t)(0xf0 | c >> 18));
        put_u8(out, (uint8_t)(0x80 | (c >> 12 & 0x3f)));
        put_u8(out, (uint8_t)(0x80 | (c >> 6 & 0x3f)));
        put_u8(out, (uint8_t)(0x80 | (c & 0x3f)));
    }
}

static uint32_t unit_at(const struct source *source, size_t at)
{
    const uint8_t *bytes = source->raw.data + at;
    return source->coding == SOURCE_UTF16_LE ? (uint32_t)(bytes[1] << 8 | bytes[0])
                                             : (uint32_t)(bytes[0] << 8 | bytes[1]);
}

/* Whole characters only: half of one waits for the next piece, or is damage at the end. */
static void decode_utf16(struct source *source)
{
    size_t at = 0;
    while (source->raw.size - at >= 2) {
        uint32_t unit = unit_at(source, at);
        bool first_half = (unit & 0xfc00) == 0xd800;
        if (first_half && source->raw.size - at < 4 && !source->ended) {
            break;
        }
        uint32_t second = first_half && source->raw.size - at >= 4 ? unit_at(source, at + 2) : 0;
        at += 2;
        if (first_half && (second & 0xfc00) == 0xdc00) {
            unit = 0x10000 + ((unit & 0x3ff) << 10 | (second & 0x3ff));
            at += 2;
        }
        put_character(&source->text, unit);
    }
    drop_front(&source->raw, at);
    if (source->ended && source->raw.size > 0) {
        put_u8(&source->text, 0xff);
        buf_clear(&source->raw);
    }
}

bool source_read_on(struct source *source)
{
    if (source->ended) {
        return false;
    }
    if (source->at > 0) {
        drop_front(&source->text, source->at);
        source->at = 0;
    }
    size_t before = source->text.size;
    if (source->coding == SOURCE_UNKNOWN) {
        choose_coding(source);
        if (source->coding == SOURCE_UTF8) {
            buf_append_bytes(&source->text, buf_view(&source->raw));
            buf_clear(&source->raw);
        } else {
            decode_utf16(source);
        }
    }
    while (source->text.size == before && !source->ended) {
        if (source->coding == SOURCE_UTF8) {
            (void)read_piece(source, &source->text);
        } else {
            (void)read_piece(source, &source->raw);
            decode_utf16(source);
        }
    }
    return source->text.size > before;
}

void source_skip_mark(struct source *source)
{
    static const char mark[] = "\xef\xbb\xbf";
    if (source_peek(source) != 0xef) {
        return;
    }
    while (source_ahead(source).size < strlen(mark) && source_read_on(source)) {
    }
    if (bytes_has_prefix(source_ahead(source), bytes_of_string(mark))) {
        source->at += strlen(mark);
    }
}

bool source_take_line(struct source *source, size_t size_max, struct buf *out)
{
    bool whole = true;
    for (;;) {
        if (source_peek(source) < 0) {
            return whole;
        }
        struct bytes ahead = source_ahead(source);
        const uint8_t *end = memchr(ahead.data, '\n', ahead.size);
        size_t size = end != NULL ? (size_t)(end - ahead.data) : ahead.size;
        whole = whole && size <= size_max - out->size;
        if (whole) {
            buf_append(out, ahead.data, size);
        }
        source->at += size;
        if (end != NULL) {
            source->at++;
            source->line++;
            source->after_return = false;
            if (out->size > 0 && out->data[out->size - 1] == '\r') {
                out->size--;
            }
            return whole;
        }
    }
}

bool source_take_plain_line(struct source *source, size_t size_max, struct buf *out)
{
    bool whole = true;
    for (int c; (c = source_take(source)) >= 0 && c != '\n' && c != '\r';) {
        uint8_t byte = (uint8_t)c;
        whole = whole && out->size < size_max;
        if (whole) {
            buf_append(out, &byte, 1);
        }
    }
    return whole;
}
