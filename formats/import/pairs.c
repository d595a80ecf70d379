/* KEY=value lines, as .env files, shells and property files have them. Those do not agree on
 * backslashes in double quotes nor on a # behind a value, so such lines are refused. */
#include "formats/import/rows_internal.h"

#include <ctype.h>

/* Without the `export` of a shell; and the sign between key and value, or NULL. */
static struct bytes without_export(struct bytes line, const uint8_t **equals)
{
    static const char word[] = "export ";
    line = rows__trim(line);
    if (bytes_has_prefix(line, bytes_of_string(word))) {
        line = rows__trim(bytes_of(line.data + strlen(word), line.size - strlen(word)));
    }
    *equals = line.size > 0 ? memchr(line.data, '=', line.size) : NULL;
    return line;
}

static bool is_name(struct bytes key)
{
    for (size_t i = 0; i < key.size; i++) {
        uint8_t c = key.data[i];
        if (!isalnum(c) && c < 0x80 && strchr("_.:/@-{}", c) == NULL) {
            return false;
        }
    }
    return key.size > 0;
}

bool rows__is_pair(struct bytes line)
{
    const uint8_t *equals;
    line = without_export(line, &equals);
    return equals != NULL && is_name(rows__trim(bytes_of(line.data, (size_t)(equals - line.data))));
}

/* The text between quotes at the start of `value`. */
static const char *take_quoted(struct bytes value, struct buf *out)
{
    uint8_t quote = value.data[0];
    const uint8_t *end = memchr(value.data + 1, quote, value.size - 1);
    if (end == NULL) {
        return "the quote does not close on this line; use JSON for multi-line values";
    }
    struct bytes inner = bytes_of(value.data + 1, (size_t)(end - value.data) - 1);
    if (quote == '"' && memchr(value.data, '\\', value.size) != NULL) {
        return "a backslash in double quotes is ambiguous; use single quotes for a literal "
               "backslash";
    }
    struct bytes rest = rows__trim(bytes_of(end + 1, value.size - inner.size - 2));
    if (rest.size > 0 && rest.data[0] != '#') {
        return "unexpected text after the closing quote";
    }
    buf_append_bytes(out, inner);
    return NULL;
}

static const char *take_value(struct bytes value, struct buf *out)
{
    buf_clear(out);
    if (value.size > 0 && (value.data[0] == '"' || value.data[0] == '\'')) {
        return take_quoted(value, out);
    }
    for (size_t i = 1; i < value.size; i++) {
        if (value.data[i] == '#' && (value.data[i - 1] == ' ' || value.data[i - 1] == '\t')) {
            return "the text after # could be a comment or part of the value; put the value in "
                   "quotes";
        }
    }
    buf_append_bytes(out, value);
    return NULL;
}

enum rows_step rows__parse_pair(struct rows *rows, struct jsonl_row *row, char *why,
                                size_t why_size)
{
    const uint8_t *equals;
    struct bytes line = without_export(buf_view(&rows->text), &equals);
    const char *wrong = NULL;
    if (!rows__is_utf8(line)) {
        wrong = ROWS__LEGACY_TEXT;
    } else if (equals == NULL) {
        wrong = "expected KEY=value";
    } else {
        size_t key_size = (size_t)(equals - line.data);
        struct bytes key = rows__trim(bytes_of(line.data, key_size));
        buf_clear(&row->key);
        buf_append_bytes(&row->key, key);
        wrong = key.size == 0 ? "the key is empty"
                : memchr(key.data, '"', key.size) != NULL
                    ? "a key with quotes needs JSON: {\"key\": ..., \"value\": ...}"
                    : take_value(rows__trim(bytes_of(equals + 1, line.size - key_size - 1)),
                                 &row->value);
    }
    if (wrong != NULL) {
        (void)snprintf(why, why_size, "%s", wrong);
        return ROWS_BAD;
    }
    return rows__check_sizes(row, why, why_size);
}
