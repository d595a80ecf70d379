/* KEY=value lines, by the rules of .env files. Shells and Java properties look the same but differ in
 * backslashes, comments and multi-line values. Those are refused unless the user or the file name
 * has chosen the format. */
#include "backup/formats/import/rows_internal.h"

#include "base/codec.h"
#include "base/text/utf8.h"
#include <ctype.h>

#define CHOOSE_FORMAT "; choose the rules with --format=env or --format=properties"

/* Without the `export` of a shell; and the sign between key and value, or NULL. */
static struct bytes without_export(struct bytes line, const uint8_t **equals)
{
    struct bytes word = bytes_of_string("export");
    line = rows__trim(line);
    if (line.size > word.size && bytes_has_prefix(line, word) && isblank(line.data[word.size])) {
        line = rows__trim(bytes_of(line.data + word.size, line.size - word.size));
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

static bool is_format_certain(const struct rows *rows)
{
    return !rows->guessed || rows->named_format == ROWS_ENV;
}

/* Unescapes the value whose opening quote is at rows->text[at], and reads more lines if it has them.
 * Returns the offset after the closing quote, or 0 if there is none. */
static size_t take_quoted(struct rows *rows, size_t at, struct buf *out)
{
    struct buf *text = &rows->text;
    uint8_t quote = text->data[at++];
    for (;;) {
        if (at == text->size) {
            put_u8(text, '\n');
            if (!is_format_certain(rows) || source_peek(&rows->source) < 0 ||
                text->size >= ROWS_TEXT_BYTES_MAX ||
                !source_take_plain_line(&rows->source, ROWS_TEXT_BYTES_MAX, text)) {
                return 0;
            }
        }
        uint8_t c = text->data[at++];
        if (c == quote) {
            return at;
        }
        if (c == '\\' && quote == '"') {
            if (at < text->size && strchr("abfnrtv\\\"'$`", text->data[at]) != NULL) {
                c = rows__control_character(text->data[at++], "abfnrtv");
            } else {
                rows__note(rows, "a backslash that starts no .env escape is stored as written");
            }
        }
        put_u8(out, c);
    }
}

/* `value` includes its surrounding blanks. */
static const char *take_unquoted(struct rows *rows, struct bytes value, struct buf *out)
{
    for (size_t i = 1; i < value.size; i++) {
        if (value.data[i] != '#' || !isblank(value.data[i - 1])) {
            continue;
        }
        if (rows__trim(bytes_of(value.data, i)).size == 0 &&
            (i + 1 == value.size || !isblank(value.data[i + 1]))) {
            continue; /* color = #fff */
        }
        if (!is_format_certain(rows)) {
            return "the text after # could be a comment or part of the value" CHOOSE_FORMAT;
        }
        value.size = i;
    }
    value = rows__trim(value);
    if (rows__looks_escaped(value, "fnrtu\\:=#! ")) {
        if (!is_format_certain(rows)) {
            return "a backslash could be literal or an escape" CHOOSE_FORMAT;
        }
        rows__note(rows, "backslashes outside double quotes are stored as written; to decode Java "
                         "escapes, use --format=properties");
    }
    buf_append_bytes(out, value);
    return NULL;
}

/* Returns why other readers would give the value another meaning, or NULL. */
static const char *find_expansion(struct bytes value)
{
    uint8_t first = value.size > 0 ? value.data[0] : 0;
    for (size_t i = 0; first != '\'' && i + 1 < value.size; i++) {
        if (first != '"' && value.data[i + 1] == '#' && isblank(value.data[i])) {
            break; /* a comment */
        }
        uint8_t next = value.data[i + 1];
        bool is_escaped = first == '"' && i > 0 && value.data[i - 1] == '\\';
        if (value.data[i] == '$' && !is_escaped && (next == '{' || next == '(' || isupper(next))) {
            return "a reference such as ${NAME} is not expanded; use envsubst" ROWS__OR_LITERAL;
        }
    }
    /* Quotes for Node's dotenv, a command for a shell, data for Compose. */
    if (first == '`') {
        return "backticks could be quotes or a command; quote the value with \" or "
               "'" ROWS__OR_LITERAL;
    }
    return NULL;
}

/* `raw` is the rest of rows->text after the equals sign. Sets *broken if later rows are lost too. */
static const char *take_value(struct rows *rows, struct bytes raw, struct buf *out, bool *broken)
{
    struct bytes value = rows__trim(raw);
    uint8_t first = value.size > 0 ? value.data[0] : 0;
    buf_clear(out);
    if (first != '"' && first != '\'') {
        return take_unquoted(rows, raw, out);
    }
    if (first == '"' && !is_format_certain(rows) && memchr(value.data, '\\', value.size) != NULL) {
        return "a backslash in double quotes could be literal or an escape" CHOOSE_FORMAT;
    }
    size_t end = take_quoted(rows, (size_t)(value.data - rows->text.data), out);
    if (end == 0) {
        *broken = is_format_certain(rows);
        return *broken ? "a quote opens in this line and does not close"
                       : "the quote does not close on this line" CHOOSE_FORMAT;
    }
    struct bytes rest = rows__trim(bytes_of(rows->text.data + end, rows->text.size - end));
    return rest.size > 0 && rest.data[0] != '#' ? "unexpected text after the closing quote" : NULL;
}

static const char *check_key(const struct rows *rows, struct bytes key)
{
    if (key.size == 0) {
        return "the key is empty";
    }
    if (memchr(key.data, '"', key.size) != NULL) {
        return "a key with quotes needs JSON: {\"key\": ..., \"value\": ...}";
    }
    bool doubtful =
        rows->named_format == ROWS_ENV ? !is_name(key) : memchr(key.data, '\\', key.size) != NULL;
    return rows->guessed && doubtful ? "the text before = is not a variable name" CHOOSE_FORMAT
                                     : NULL;
}

enum rows_step rows__parse_pair(struct rows *rows, struct jsonl_row *row, char *why,
                                size_t why_size)
{
    const uint8_t *equals;
    struct bytes line = without_export(buf_view(&rows->text), &equals);
    const char *wrong = "expected KEY=value";
    bool broken = false;
    if (equals != NULL) {
        size_t key_size = (size_t)(equals - line.data);
        buf_clear(&row->key);
        buf_append_bytes(&row->key, rows__trim(bytes_of(line.data, key_size)));
        struct bytes raw = bytes_of(equals + 1, line.size - key_size - 1);
        const char *expansion = rows->literal ? NULL : find_expansion(rows__trim(raw));
        wrong = take_value(rows, raw, &row->value, &broken);
        wrong = wrong != NULL ? wrong : expansion;
        wrong = wrong != NULL ? wrong : check_key(rows, buf_view(&row->key));
    }
    wrong = utf8_is_valid(buf_view(&rows->text)) ? wrong : ROWS__LEGACY_TEXT;
    if (wrong != NULL) {
        (void)snprintf(why, why_size, "%s", wrong);
        return broken ? ROWS_BROKEN : ROWS_BAD;
    }
    return rows__check_sizes(row, why, why_size);
}
