/* Java properties files, by the rules of java.util.Properties.load(). */
#include "backup/formats/import/rows_internal.h"

#include "backup/formats/encoding.h"
#include "base/codec.h"
#include "base/text/utf8.h"

static bool is_blank(int c)
{
    return c == ' ' || c == '\t' || c == '\f';
}

static size_t skip_blanks(struct bytes text, size_t at)
{
    while (at < text.size && is_blank(text.data[at])) {
        at++;
    }
    return at;
}

static bool is_continued(struct bytes line)
{
    size_t count = 0;
    while (count < line.size && line.data[line.size - 1 - count] == '\\') {
        count++;
    }
    return count % 2 == 1;
}

/* Joins continued lines in rows->text, which stays empty for a comment. False: too long. */
static bool take_logical_line(struct rows *rows)
{
    struct source *source = &rows->source;
    buf_clear(&rows->text);
    for (;;) {
        while (is_blank(source_peek(source))) {
            (void)source_take(source);
        }
        int first = source_peek(source);
        if (rows->text.size == 0 && (first == '#' || first == '!')) {
            (void)source_take_plain_line(source, 0, &rows->text);
            return true;
        }
        if (!source_take_plain_line(source, ROWS_TEXT_BYTES_MAX, &rows->text)) {
            return false;
        }
        if (!is_continued(buf_view(&rows->text))) {
            return true;
        }
        rows->text.size--;
    }
}

/* Reads one \uXXXX at *at, and advances past it. */
static bool take_code_unit(struct bytes text, size_t *at, uint32_t *unit)
{
    enum { ESCAPE_BYTES = 6 };
    struct buf pair = {0};
    bool valid = text.size - *at >= ESCAPE_BYTES && memcmp(text.data + *at, "\\u", 2) == 0 &&
                 encoding_decode(ENCODING_HEX, bytes_of(text.data + *at + 2, 4), &pair) == 0 &&
                 pair.size == 2;
    if (valid) {
        *unit = (uint32_t)(pair.data[0] << 8 | pair.data[1]);
        *at += ESCAPE_BYTES;
    }
    buf_deinit(&pair);
    return valid;
}

static bool take_unicode_escape(struct bytes text, size_t *at, struct buf *out)
{
    uint32_t c = 0, low = 0;
    if (!take_code_unit(text, at, &c) || (c & 0xfc00) == 0xdc00) {
        return false;
    }
    if ((c & 0xfc00) == 0xd800) {
        if (!take_code_unit(text, at, &low) || (low & 0xfc00) != 0xdc00) {
            return false;
        }
        c = 0x10000 + ((c & 0x3ff) << 10 | (low & 0x3ff));
    }
    utf8_append(out, c);
    return true;
}

static bool unescape(struct bytes text, bool is_latin1, struct buf *out)
{
    buf_clear(out);
    for (size_t at = 0; at < text.size;) {
        bool escaped = text.data[at] == '\\' && at + 1 < text.size;
        if (escaped && text.data[at + 1] == 'u') {
            if (!take_unicode_escape(text, &at, out)) {
                return false;
            }
            continue;
        }
        uint8_t c = escaped ? rows__control_character(text.data[at + 1], "fnrt") : text.data[at];
        at += escaped ? 2 : 1;
        if (is_latin1) {
            utf8_append(out, c);
        } else {
            put_u8(out, c);
        }
    }
    return true;
}

/* Returns an error message, or NULL. */
static const char *parse_property(struct rows *rows, struct jsonl_row *row)
{
    struct bytes text = buf_view(&rows->text);
    size_t end = 0;
    while (end < text.size && text.data[end] != '=' && text.data[end] != ':' &&
           !is_blank(text.data[end])) {
        end += text.data[end] == '\\' && end + 1 < text.size ? 2 : 1;
    }
    size_t value = skip_blanks(text, end);
    if (value < text.size && (text.data[value] == '=' || text.data[value] == ':')) {
        value = skip_blanks(text, value + 1);
    }
    if (value < text.size && (text.data[value] == '"' || text.data[value] == '\'')) {
        rows__note(rows,
                   "quotes are part of the value in Java properties; --format=env removes them");
    }
    if (memchr(text.data, '\\', text.size) != NULL) {
        rows__note(rows, "backslashes are decoded as Java escapes; write a literal one as \\\\");
    }
    bool is_latin1 = !utf8_is_valid(text);
    if (is_latin1 && rows->source.coding != SOURCE_UTF8) {
        return "the line is not valid Unicode; the file may be corrupt or truncated";
    }
    if (is_latin1) {
        rows__note(rows, "lines that are not UTF-8 are read as ISO-8859-1, and stored as UTF-8");
    }
    if (!unescape(bytes_of(text.data, end), is_latin1, &row->key) ||
        !unescape(bytes_of(text.data + value, text.size - value), is_latin1, &row->value)) {
        return "invalid \\uXXXX escape or unpaired surrogate; write a literal backslash as \\\\";
    }
    return row->key.size == 0 ? "the key is empty" : NULL;
}

enum rows_step rows__next_property(struct rows *rows, struct jsonl_row *row, uint64_t *line,
                                   char *why, size_t why_size)
{
    do {
        *line = rows->source.line;
        source_skip_mark(&rows->source);
        if (source_peek(&rows->source) < 0) {
            return ROWS_END;
        }
        if (!take_logical_line(rows)) {
            (void)snprintf(why, why_size, "the line exceeds the row size limit");
            return ROWS_BROKEN;
        }
    } while (rows->text.size == 0);
    const char *error = parse_property(rows, row);
    if (error != NULL) {
        (void)snprintf(why, why_size, "%s", error);
        return ROWS_BAD;
    }
    return rows__check_sizes(row, why, why_size);
}
