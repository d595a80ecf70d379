/* See source.h. A byte order mark says what the text is; without one, UTF-16 is known by the zeros
 * between its first letters, since every format here begins with a letter of ASCII. */
#include "backup/formats/import/source.h"

#include "base/codec.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PIECE_BYTES = 64 * 1024 };

void source_init(struct source *source, int fd, const volatile sig_atomic_t *stop)
{
    *source = (struct source){.fd = fd, .stop = stop, .line = 1};
}

void source_deinit(struct source *source)
{
    decompressor_destroy(source->decompressor);
    buf_deinit(&source->compressed);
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
static bool read_bytes(struct source *source, struct buf *out)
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
        (void)snprintf(source->error_text, sizeof(source->error_text), "%s",
                       strerror(source->error));
        source->ended = true;
        return false;
    }
    out->size += (size_t)got;
    source->read_bytes += (uint64_t)got;
    return true;
}

static bool fail_decompression(struct source *source, const char *fault)
{
    (void)snprintf(source->error_text, sizeof(source->error_text), "the %s-compressed data is %s",
                   decompressor_name(source->decompressor), fault);
    source->error = EBADMSG;
    source->ended = true;
    return false;
}

/* As read_bytes, but decompressed. */
static bool read_piece(struct source *source, struct buf *out)
{
    if (source->decompressor == NULL) {
        return read_bytes(source, out);
    }
    size_t before = out->size;
    while (decompressor_run(source->decompressor, &source->pending, out, PIECE_BYTES)) {
        if (out->size > before) {
            return true;
        }
        buf_clear(&source->compressed);
        bool more = read_bytes(source, &source->compressed);
        source->pending = buf_view(&source->compressed);
        if (!more) {
            bool aborted = source->error != 0 || (source->stop != NULL && *source->stop != 0);
            return aborted || decompressor_is_complete(source->decompressor)
                       ? false
                       : fail_decompression(source, "truncated");
        }
    }
    return fail_decompression(source, "corrupt");
}

static void detect_compression(struct source *source)
{
    while (source->raw.size < DECOMPRESS_MAGIC_BYTES && read_bytes(source, &source->raw)) {
    }
    source->decompressor = source->error == 0 ? decompressor_create(buf_view(&source->raw)) : NULL;
    if (source->decompressor != NULL) {
        buf_append_bytes(&source->compressed, buf_view(&source->raw));
        buf_clear(&source->raw);
        source->pending = buf_view(&source->compressed);
        source->ended = false;
    }
}

void source_verify(struct source *source)
{
    struct stat status;
    struct source trial;
    off_t start = lseek(source->fd, 0, SEEK_CUR);
    if (start < 0 || fstat(source->fd, &status) != 0 || !S_ISREG(status.st_mode)) {
        return;
    }
    source_init(&trial, source->fd, source->stop);
    detect_compression(&trial);
    while (trial.decompressor != NULL && read_piece(&trial, &trial.raw)) {
        buf_clear(&trial.raw);
    }
    if (lseek(source->fd, start, SEEK_SET) != start) {
        trial.error = errno;
        (void)snprintf(trial.error_text, sizeof(trial.error_text), "%s", strerror(errno));
    }
    source->error = trial.error;
    source->ended = trial.error != 0;
    memcpy(source->error_text, trial.error_text, sizeof(source->error_text));
    source_deinit(&trial);
}

static void drop_front(struct buf *buf, size_t size)
{
    memmove(buf->data, buf->data + size, buf->size - size);
    buf->size -= size;
}

/* A lone surrogate is written as if it were a character: UTF-8 has no such bytes. */
void source_put_character(struct buf *out, uint32_t c)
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

static size_t unit_bytes(const struct source *source)
{
    return source->coding == SOURCE_UTF32_LE || source->coding == SOURCE_UTF32_BE ? 4 : 2;
}

static uint32_t unit_at(const struct source *source, size_t at)
{
    bool little_endian = source->coding == SOURCE_UTF16_LE || source->coding == SOURCE_UTF32_LE;
    size_t size = unit_bytes(source);
    uint32_t unit = 0;
    for (size_t i = 0; i < size; i++) {
        unit = unit << 8 | source->raw.data[at + (little_endian ? size - 1 - i : i)];
    }
    return unit <= 0x10ffff ? unit : 0xdc00; /* a lone surrogate is invalid too */
}

static void choose_coding(struct source *source)
{
    /* UTF-32 comes first, because its little-endian mark starts with that of UTF-16. */
    static const enum source_coding wide[] = {SOURCE_UTF32_LE, SOURCE_UTF32_BE, SOURCE_UTF16_LE,
                                              SOURCE_UTF16_BE};
    struct buf *raw = &source->raw;
    detect_compression(source);
    while (raw->size < 4 && !source->ended && read_piece(source, raw)) {
    }
    bool is_container = decompress_describe_container(buf_view(raw)) != NULL;
    for (size_t i = 0; i < sizeof(wide) / sizeof(wide[0]) && !is_container; i++) {
        source->coding = wide[i];
        uint32_t first = raw->size >= unit_bytes(source) ? unit_at(source, 0) : 0;
        if (first == 0xfeff) {
            drop_front(raw, unit_bytes(source));
            return;
        }
        if (first > 0 && first < 0x80 && !source->needs_mark) {
            return;
        }
    }
    source->coding = SOURCE_UTF8;
    if (bytes_has_prefix(buf_view(raw), bytes_of_string("\xef\xbb\xbf"))) {
        drop_front(raw, 3);
    }
}

/* Whole characters only: half of one waits for the next piece, or is damage at the end. */
static void decode_units(struct source *source)
{
    size_t at = 0;
    while (source->raw.size - at >= unit_bytes(source)) {
        uint32_t unit = unit_at(source, at);
        bool first_half = unit_bytes(source) == 2 && (unit & 0xfc00) == 0xd800;
        if (first_half && source->raw.size - at < 4 && !source->ended) {
            break;
        }
        uint32_t second = first_half && source->raw.size - at >= 4 ? unit_at(source, at + 2) : 0;
        at += unit_bytes(source);
        if (first_half && (second & 0xfc00) == 0xdc00) {
            unit = 0x10000 + ((unit & 0x3ff) << 10 | (second & 0x3ff));
            at += 2;
        }
        source_put_character(&source->text, unit);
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
            decode_units(source);
        }
    }
    while (source->text.size == before && !source->ended) {
        if (source->coding == SOURCE_UTF8) {
            (void)read_piece(source, &source->text);
        } else {
            (void)read_piece(source, &source->raw);
            decode_units(source);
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
    if (source->after_return && source_peek(source) == '\n') {
        (void)source_take(source);
    }
    return whole;
}
