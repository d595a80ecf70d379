/* Tables: records of fields between separators, as RFC 4180 has them and spreadsheets write them.
 * A field in quotes may hold separators, ends of lines, and quotes as pairs. The database formats
 * have backslash escapes instead of quotes. */
#include "backup/formats/import/rows_internal.h"

#include "backup/formats/encoding.h"
#include "base/text/utf8.h"
#include <ctype.h>

/* ---- records ---- */

static bool ends_field(const struct rows *rows, int c)
{
    /* MySQL does not escape a carriage return in a value. */
    return c < 0 || (c == '\r' && rows->format != ROWS_MYSQL) || c == '\n' ||
           c == rows->columns.separator;
}

static void skip_line(struct source *source)
{
    for (int c; (c = source_peek(source)) >= 0 && c != '\r' && c != '\n';) {
        (void)source_take(source);
    }
}

/* Copies the buffered bytes up to the next one that may have a special meaning. */
static void take_ordinary(struct rows *rows, uint8_t delimiter)
{
    struct bytes ahead = source_ahead(&rows->source);
    size_t limit = ROWS_TEXT_BYTES_MAX - rows->text.size;
    limit = ahead.size < limit ? ahead.size : limit;
    size_t size = 0;
    while (size < limit && ahead.data[size] > '\r' && ahead.data[size] != delimiter &&
           ahead.data[size] != '\\') {
        size++;
    }
    buf_append(&rows->text, ahead.data, size);
    rows->source.at += size;
    rows->source.after_return = rows->source.after_return && size == 0;
}

static enum rows_step take_quoted(struct rows *rows, char *why, size_t why_size)
{
    struct source *source = &rows->source;
    (void)source_take(source);
    for (;;) {
        take_ordinary(rows, '"');
        int c = source_take(source);
        if (c == '"' && source_peek(source) != '"') {
            break;
        }
        if (c < 0 || rows->text.size == ROWS_TEXT_BYTES_MAX) {
            (void)snprintf(why, why_size, "a quote opens in this row and does not close");
            return ROWS_BROKEN;
        }
        uint8_t byte = (uint8_t)(c == '"' ? source_take(source) : c);
        buf_append(&rows->text, &byte, 1);
    }
    while (source_peek(source) == ' ' && rows->columns.separator != ' ') {
        (void)source_take(source);
    }
    if (!ends_field(rows, source_peek(source))) {
        skip_line(source);
        (void)snprintf(why, why_size,
                       "unexpected text after a closing quote; write a quote inside a quoted "
                       "field twice");
        return ROWS_BAD;
    }
    return ROWS_ROW;
}

static enum rows_step take_field(struct rows *rows, enum rows__field *kind, char *why,
                                 size_t why_size)
{
    struct source *source = &rows->source;
    while (rows->columns.skips_blanks && source_peek(source) == ' ') {
        (void)source_take(source);
    }
    bool has_escapes = rows__is_database(rows->format);
    size_t start = rows->text.size;
    *kind = FIELD_PLAIN;
    if (source_peek(source) == '"' && !has_escapes) {
        *kind = FIELD_QUOTED;
        return take_quoted(rows, why, why_size);
    }
    while (!ends_field(rows, source_peek(source))) {
        int c = source_take(source);
        *kind = FIELD_PLAIN;
        if (c == '\\' && has_escapes) {
            int first = rows->text.size == start ? source_peek(source) : 0;
            *kind = first == 'N' ? FIELD_NULL : first == '.' ? FIELD_END_MARKER : FIELD_PLAIN;
            c = rows__take_escape(source, rows->format);
        }
        if (c < 0) {
            (void)snprintf(why, why_size, "the input is cut off after a backslash");
            return ROWS_BROKEN;
        }
        uint8_t byte = (uint8_t)c;
        if (rows->text.size == ROWS_TEXT_BYTES_MAX) {
            (void)snprintf(why, why_size, "the row exceeds the row size limit");
            return ROWS_BROKEN;
        }
        buf_append(&rows->text, &byte, 1);
        if (*kind == FIELD_PLAIN) {
            take_ordinary(rows, (uint8_t)rows->columns.separator);
        }
    }
    return ROWS_ROW;
}

enum rows_step rows__take_record(struct rows *rows, struct rows__record *out, char *why,
                                 size_t why_size)
{
    size_t ends[ROWS_COLUMNS_MAX];
    struct source *source = &rows->source;
    out->count = 0;
    buf_clear(&rows->text);
    source_skip_mark(source);
    if (source_peek(source) < 0) {
        return ROWS_END;
    }
    for (;;) {
        enum rows__field kind;
        enum rows_step step = take_field(rows, &kind, why, why_size);
        if (step != ROWS_ROW) {
            return step;
        }
        if (out->count < ROWS_COLUMNS_MAX) {
            ends[out->count] = rows->text.size;
            out->kinds[out->count] = kind;
        }
        out->count++;
        int c = source_take(source);
        if (c == '\r' && source_peek(source) == '\n') {
            (void)source_take(source);
        }
        if (c != rows->columns.separator) {
            break;
        }
    }
    size_t kept = out->count < ROWS_COLUMNS_MAX ? out->count : ROWS_COLUMNS_MAX;
    for (size_t i = 0; i < kept; i++) { /* only now: the text has moved as it grew */
        size_t from = i > 0 ? ends[i - 1] : 0;
        out->fields[i] =
            rows->text.size > 0 ? bytes_of(rows->text.data + from, ends[i] - from) : BYTES_EMPTY;
    }
    return ROWS_ROW;
}

/* ---- columns ---- */

static bool is_named(struct bytes field, const char *name)
{
    field = rows__trim(field);
    return field.size == strlen(name) &&
           strncasecmp((const char *)field.data, name, field.size) == 0;
}

/* The only column of one of the two names; false: there is none, or another one. */
static bool find_column(const struct rows__record *record, const char *name, const char *coded_name,
                        size_t *at, bool *is_coded)
{
    size_t found = 0;
    for (size_t i = 0; i < record->count && i < ROWS_COLUMNS_MAX; i++) {
        bool coded = is_named(record->fields[i], coded_name);
        if (coded || is_named(record->fields[i], name)) {
            *at = i;
            *is_coded = coded;
            found++;
        }
    }
    return found == 1;
}

bool rows__read_header(const struct rows__record *record, char separator,
                       struct rows_columns *columns)
{
    struct rows_columns found = {.separator = separator};
    if (!find_column(record, "key", "key_base64", &found.key, &found.key_is_base64) ||
        !find_column(record, "value", "value_base64", &found.value, &found.value_is_base64)) {
        return false;
    }
    found.count = record->count;
    found.has_quotes = record->kinds[found.key] == FIELD_QUOTED;
    found.skips_blanks = true;
    for (size_t i = 1; i < record->count && i < ROWS_COLUMNS_MAX; i++) {
        found.skips_blanks =
            found.skips_blanks && record->fields[i].size > 0 && record->fields[i].data[0] == ' ';
    }
    for (size_t i = 0; i < record->count && i < ROWS_COLUMNS_MAX; i++) {
        struct rows_column *column = &found.all[i];
        struct bytes name = rows__trim(record->fields[i]);
        column->ttl = ttl_field_of(name);
        if (name.size > 0) {
            (void)snprintf(column->name, sizeof(column->name), "%.*s", (int)name.size,
                           (const char *)name.data);
        } else {
            (void)snprintf(column->name, sizeof(column->name), "#%zu", i + 1);
        }
    }
    *columns = found;
    return true;
}

/* ---- rows ---- */

static bool is_empty(const struct rows__record *record, size_t from)
{
    for (size_t i = from; i < record->count && i < ROWS_COLUMNS_MAX; i++) {
        struct bytes field = record->fields[i];
        if ((record->kinds[i] == FIELD_QUOTED ? field : rows__trim(field)).size > 0) {
            return false;
        }
    }
    return true;
}

/* 1.23457E+17, 1,23457E+17: what a spreadsheet makes of a long number. */
static bool is_shortened(struct bytes text)
{
    size_t at = 1;
    if (text.size < 6 || !isdigit(text.data[0]) || (text.data[1] != '.' && text.data[1] != ',')) {
        return false;
    }
    while (++at < text.size && isdigit(text.data[at])) {
    }
    if (text.size - at < 3 || text.data[at] != 'E' || text.data[at + 1] != '+') {
        return false;
    }
    for (at += 2; at < text.size && isdigit(text.data[at]); at++) {
    }
    return at == text.size;
}

static const char *take_column(struct bytes field, bool is_base64, struct buf *out)
{
    buf_clear(out);
    if (encoding_decode(is_base64 ? ENCODING_BASE64 : ENCODING_PLAIN, field, out) != 0) {
        return "a field in a _base64 column is not base64";
    }
    return NULL;
}

/* Returns why the field is probably not what its source held, or NULL. */
static const char *find_corruption(const struct rows *rows, struct bytes field)
{
    if (rows->format == ROWS_MYSQL && bytes_equal(field, bytes_of_string("NULL"))) {
        return "mysql prints NULL like the text 'NULL'; filter the row out" ROWS__OR_LITERAL;
    }
    if (rows->format == ROWS_MYSQL && field.size > 0 && field.data[field.size - 1] == '\r') {
        return "a field ends with a carriage return; convert Windows line endings with "
               "dos2unix" ROWS__OR_LITERAL;
    }
    if (!rows__is_database(rows->format) && is_shortened(field)) {
        return "a field looks like a long number that a spreadsheet has shortened, as in 1.2E+17; "
               "format the column as text there and save it again" ROWS__OR_LITERAL;
    }
    return NULL;
}

/* Whether a spreadsheet would quote this text. */
static bool needs_quotes(struct bytes field)
{
    for (size_t i = 0; i < field.size; i++) {
        if (strchr("\t\r\n\",;", field.data[i]) != NULL) {
            return true;
        }
    }
    return field.size == 0;
}

/* Checks a key or value for signs that its producer had other rules. Returns an error, or NULL. */
static const char *check_dialect(struct rows *rows, struct bytes field, enum rows__field kind)
{
    if (kind == FIELD_NULL) {
        return "the key or value is NULL (\\N), which cannot be stored; filter the row out, or use "
               "COALESCE";
    }
    const char *suspicion = rows->literal ? NULL : find_corruption(rows, field);
    if (suspicion != NULL) {
        return suspicion;
    }
    bool may_be_database = rows->format == ROWS_TSV && rows->guessed;
    if (may_be_database && kind == FIELD_QUOTED && !rows->columns.has_quotes &&
        !needs_quotes(field)) {
        return "the quotes around a field could be data; use --format=tsv to remove them, or "
               "--format=postgres or --format=mysql to keep them";
    }
    if (rows__is_database(rows->format) ||
        !(rows__looks_escaped(field, "0bfnrtvx\\") || bytes_equal(field, bytes_of_string("\\N")))) {
        return NULL;
    }
    if (may_be_database && kind == FIELD_PLAIN) {
        return "a backslash could be literal or an escape; use --format=tsv to keep it, or "
               "--format=postgres or --format=mysql to decode it";
    }
    rows__note(rows, "backslashes are stored as written: --format=%s has no backslash escapes",
               rows_format_name(rows->format));
    return NULL;
}

/* Takes the TTL, and reports the columns whose data is not stored. */
static bool take_other_columns(struct rows *rows, const struct rows__record *record,
                               struct jsonl_row *row, char *why, size_t why_size)
{
    struct rows_columns *columns = &rows->columns;
    row->ttl_ms = 0;
    for (size_t i = record->count; i < columns->count && i < ROWS_COLUMNS_MAX; i++) {
        const struct rows_column *column = &columns->all[i];
        if (column->ttl != TTL_FIELD_NONE && !rows->literal) {
            (void)snprintf(why, why_size,
                           "the row ends before the column \"%s\"; add an empty field for no "
                           "TTL" ROWS__OR_LITERAL,
                           column->name);
            return false;
        }
    }
    if (record->count > ROWS_COLUMNS_MAX) {
        rows__note(rows, "columns after the first %d are not loaded", ROWS_COLUMNS_MAX);
    }
    for (size_t i = 0; i < record->count && i < ROWS_COLUMNS_MAX; i++) {
        struct rows_column *column = &columns->all[i];
        struct bytes field = rows__trim(record->fields[i]);
        if (i == columns->key || i == columns->value || field.size == 0 ||
            record->kinds[i] == FIELD_NULL) {
            continue;
        }
        uint64_t ttl_ms = 0;
        enum ttl_result result = column->ttl != TTL_FIELD_NONE
                                     ? ttl_field_parse(column->ttl, field, &ttl_ms)
                                     : TTL_VALID;
        if (result == TTL_INVALID) {
            (void)snprintf(why, why_size, "invalid \"%s\": " TTL_FIELD_ADVICE, column->name);
            return false;
        }
        if (ttl_ms != 0 && row->ttl_ms != 0 && ttl_ms != row->ttl_ms) {
            (void)snprintf(why, why_size, "the row has two different TTLs; remove one");
            return false;
        }
        row->ttl_ms = ttl_ms != 0 ? ttl_ms : row->ttl_ms;
        if ((column->ttl == TTL_FIELD_NONE || result == TTL_NO_UNIT) && !column->reported) {
            if (!rows__drop_field(rows, "column", column->name, why, why_size)) {
                return false;
            }
            column->reported = true;
        }
    }
    return true;
}

/* A blank line, a spreadsheet's empty row, or the \. that ends PostgreSQL's data. */
static bool has_no_row(const struct rows *rows, const struct rows__record *record)
{
    if (rows__is_database(rows->format)) {
        return record->count == 1 && (record->kinds[0] == FIELD_END_MARKER || is_empty(record, 0));
    }
    return is_empty(record, 0);
}

static enum rows_step take_columns(struct rows *rows, const struct rows__record *record,
                                   struct jsonl_row *row, char *why, size_t why_size)
{
    const struct rows_columns *columns = &rows->columns;
    if (columns->key >= record->count || columns->value >= record->count ||
        !is_empty(record, columns->count)) {
        (void)snprintf(why, why_size, "the row has %zu column%s instead of %zu; %s", record->count,
                       record->count == 1 ? "" : "s", columns->count,
                       rows__is_database(rows->format)
                           ? "add a header that names the columns, including key and value"
                           : "put values that contain a separator or a newline in double quotes");
        return ROWS_BAD;
    }
    struct bytes key = record->fields[columns->key];
    struct bytes value = record->fields[columns->value];
    const char *wrong = !utf8_is_valid(buf_view(&rows->text)) ? ROWS__LEGACY_TEXT
                        : key.size == 0                          ? "the key is empty"
                                                                 : NULL;
    if (!rows->literal && is_named(key, "key") && is_named(value, "value")) {
        wrong = "the row repeats the header; remove it" ROWS__OR_LITERAL;
    }
    wrong = wrong != NULL ? wrong : check_dialect(rows, key, record->kinds[columns->key]);
    wrong = wrong != NULL ? wrong : check_dialect(rows, value, record->kinds[columns->value]);
    wrong = wrong != NULL ? wrong : take_column(key, columns->key_is_base64, &row->key);
    wrong = wrong != NULL ? wrong : take_column(value, columns->value_is_base64, &row->value);
    if (wrong != NULL) {
        (void)snprintf(why, why_size, "%s", wrong);
        return ROWS_BAD;
    }
    if (!take_other_columns(rows, record, row, why, why_size)) {
        return ROWS_BAD;
    }
    return rows__check_sizes(row, why, why_size);
}

enum rows_step rows__next_record(struct rows *rows, struct jsonl_row *row, uint64_t *line,
                                 char *why, size_t why_size)
{
    struct rows__record record;
    enum rows_step step;
    do {
        *line = rows->source.line;
        step = rows__take_record(rows, &record, why, why_size);
    } while (step == ROWS_ROW && has_no_row(rows, &record));
    return step == ROWS_ROW ? take_columns(rows, &record, row, why, why_size) : step;
}
