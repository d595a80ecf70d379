/* See source.h. A byte order mark says what the text is; without one, UTF-16 is known by the zeros
 * between its first letters, since every format here begins with a letter of ASCII. */
#include "backup/formats/import/source.h"

#include "base/min_max.h"
#include "base/text/utf8.h"
#include <errno.h>
#include <iconv.h>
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

static size_t unit_bytes(const struct source *source)
{
    return source->coding == SOURCE_UTF32_LE || source->coding == SOURCE_UTF32_BE ? 4 : 2;
}

static uint32_t first_unit(const struct source *source)
{
    bool little_endian = source->coding == SOURCE_UTF16_LE || source->coding == SOURCE_UTF32_LE;
    size_t size = unit_bytes(source);
    uint32_t unit = 0;
    for (size_t i = 0; i < size; i++) {
        unit = unit << 8 | source->raw.data[little_endian ? size - 1 - i : i];
    }
    return unit;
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
        uint32_t first = raw->size >= unit_bytes(source) ? first_unit(source) : 0;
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

/* Part of a character waits for the next piece, and is invalid at the end of the input. */
static void decode_units(struct source *source)
{
    static const char *const names[] = {[SOURCE_UTF16_LE] = "UTF-16LE",
                                        [SOURCE_UTF16_BE] = "UTF-16BE",
                                        [SOURCE_UTF32_LE] = "UTF-32LE",
                                        [SOURCE_UTF32_BE] = "UTF-32BE"};
    iconv_t converter = iconv_open("UTF-8", names[source->coding]);
    if ((intptr_t)converter == -1) {
        source->error = errno;
        source->ended = true;
        (void)snprintf(source->error_text, sizeof(source->error_text),
                       "this system cannot convert %s; save it as UTF-8", names[source->coding]);
        return;
    }
    char *from = (char *)source->raw.data;
    size_t size = source->raw.size;
    size_t capacity = 2 * size; /* two bytes become at most three */
    size_t free_bytes = capacity;
    char *to = (char *)buf_reserve(&source->text, capacity + 1);
    while (size > 0 && iconv(converter, &from, &size, &to, &free_bytes) == (size_t)-1 &&
           (errno == EILSEQ || source->ended)) {
        size_t skipped = min_of(size, unit_bytes(source));
        from += skipped;
        size -= skipped;
        *to++ = (char)UTF8_INVALID_BYTE;
        free_bytes--;
    }
    (void)iconv_close(converter);
    source->text.size += capacity - free_bytes;
    drop_front(&source->raw, source->raw.size - size);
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
