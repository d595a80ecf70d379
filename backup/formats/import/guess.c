/* What a file is, from its first piece. Only what can be nothing else is taken for it; the rest
 * gets an advice with one right line in it. */
#include "backup/formats/import/rows_internal.h"

#include <ctype.h>

enum {
    SAMPLE_BYTES = 64 * 1024,
    HEADER_LINES_MAX = 20, /* a table's title and remarks stand above its header */
};

#define ONE_ROW "expected lines like {\"key\": \"...\", \"value\": \"...\"}"
#define POSTGRES_DUMP                                                                              \
    "this is an SQL dump; run: psql -c 'COPY (SELECT key, value FROM ...) TO STDOUT' | shardctl "  \
    "load --format=postgres -"
#define MYSQL_DUMP                                                                                 \
    "this is an SQL dump; run: mysql -B -e 'SELECT `key`, value FROM ...' | shardctl load "        \
    "--format=mysql -"

/* The next line of `text`, which is moved behind it. */
static struct bytes next_line(struct bytes *text)
{
    const uint8_t *end = text->size > 0 ? memchr(text->data, '\n', text->size) : NULL;
    struct bytes line = end != NULL ? bytes_of(text->data, (size_t)(end - text->data)) : *text;
    size_t size = line.size + (end != NULL ? 1 : 0);
    *text = bytes_of(text->size > 0 ? text->data + size : NULL, text->size - size);
    return line;
}

/* Is the first line that is not empty a whole object? */
static bool has_object_line(struct bytes text)
{
    while (text.size > 0) {
        bool whole = memchr(text.data, '\n', text.size) != NULL;
        struct bytes line = rows__trim(next_line(&text));
        if (line.size > 0) {
            return whole && line.data[0] == '{' && line.data[line.size - 1] == '}';
        }
    }
    return false;
}

/* From a pipe that stays open, rows of JSON are to be put as they come, so one whole line is
 * enough. */
static struct bytes take_sample(struct source *source)
{
    while (source_ahead(source).size < SAMPLE_BYTES && !has_object_line(source_ahead(source)) &&
           source_read_on(source)) {
    }
    return source_ahead(source);
}

/* ---- files that hold no text, or another tool's ---- */

static const char *advise(struct bytes text)
{
    static const struct {
        const char *begin;
        const char *advice;
    } known[] = {
        {"--\n-- PostgreSQL", POSTGRES_DUMP},
        {"PGDMP\x01", POSTGRES_DUMP},
        {"-- MySQL dump", MYSQL_DUMP},
        {"-- MariaDB dump", MYSQL_DUMP},
        {"/*M!", MYSQL_DUMP},
        {"INSERT INTO ", "these are SQL statements; export the table as CSV with a header"},
        {"\xd0\xcf\x11\xe0", "this is a spreadsheet: save the sheet as CSV"},
        {"SQLite format 3", "this is an SQLite database; run: sqlite3 -csv -header FILE 'SELECT "
                            "key, value FROM ...' | shardctl load -"},
        {"REDIS00", "this is a Redis RDB dump; " ONE_ROW},
        {"*2\r\n$", "these are Redis commands; " ONE_ROW},
        {"*3\r\n$", "these are Redis commands; " ONE_ROW},
        {"SET ", "these are Redis commands; " ONE_ROW},
        {"1) \"", "this is human-readable redis-cli output; " ONE_ROW},
        {"\"Key\" :", "this etcdctl output format is not supported; use etcdctl get -w json"},
        {"\"ClusterID\" :", "this etcdctl output format is not supported; use etcdctl get -w json"},
        {"---\n", "this is YAML: convert it with yq -o json FILE; " ONE_ROW},
        {"<", "this is HTML or XML; " ONE_ROW},
        {"```", "the input is a Markdown code block; remove the lines with ```"},
        {"//", "JSON has no comments; " ONE_ROW},
    };
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++) {
        if (bytes_has_prefix(text, bytes_of_string(known[i].begin))) {
            return known[i].advice;
        }
    }
    if (text.size > 0 && memchr(text.data, '\0', text.size) != NULL) {
        return "the input is not text; " ONE_ROW;
    }
    return NULL;
}

/* ---- JSON ---- */

/* Whose objects the lines hold. Text that is no base64 in one of them is none in any. */
static void guess_dialect(struct rows *rows, struct bytes text, enum jsonl_dialect dialect)
{
    struct jsonl_row row = {0};
    char why[256];
    rows->format = dialect == JSONL_ETCD ? ROWS_ETCD : ROWS_CONSUL;
    while (text.size > 0) {
        struct bytes line = rows__trim(next_line(&text));
        if (line.size > 0 && line.data[0] == '{' &&
            jsonl_parse_as(dialect, line, &row, why, sizeof(why)) != 0 &&
            jsonl_parse(line, &row, why, sizeof(why)) == 0) {
            rows->format = ROWS_JSONL;
            rows->revisions_are_plain = true;
            break;
        }
    }
    jsonl_row_deinit(&row);
    if (rows->format != ROWS_JSONL) {
        rows__note(rows,
                   "read as %s output, with %s in base64 (--format=%s; use --format=json to skip "
                   "decoding)",
                   dialect == JSONL_ETCD ? "etcdctl" : "consul",
                   dialect == JSONL_ETCD ? "keys and values" : "values",
                   rows_format_name(rows->format));
    }
}

/* The first object in `text` from its brace to the one that closes it; empty: it is longer. */
static struct bytes first_object(struct bytes text)
{
    const uint8_t *begin = text.size > 0 ? memchr(text.data, '{', text.size) : NULL;
    size_t depth = 0;
    bool in_string = false;
    for (const uint8_t *at = begin; at != NULL && at < text.data + text.size; at++) {
        if (in_string && *at == '\\') {
            at++;
        } else if (*at == '"') {
            in_string = !in_string;
        } else if (!in_string && *at == '{') {
            depth++;
        } else if (!in_string && *at == '}' && --depth == 0) {
            return bytes_of(begin, (size_t)(at - begin) + 1);
        }
    }
    return BYTES_EMPTY;
}

static void guess_json(struct rows *rows, struct bytes text)
{
    /* The first object decides whether values are base64, and it can exceed the sample. */
    while (!rows__is_answer(text) && first_object(text).size == 0 &&
           source_ahead(&rows->source).size < ROWS_TEXT_BYTES_MAX && !rows->source.ended) {
        size_t wanted = 2 * source_ahead(&rows->source).size;
        while (source_ahead(&rows->source).size < wanted && source_read_on(&rows->source)) {
        }
        text = rows__trim(source_ahead(&rows->source));
    }
    struct bytes object = first_object(text);
    struct bytes rest = text;
    bool wrapped = rows__is_answer(text);
    enum jsonl_dialect dialect = wrapped ? JSONL_ETCD : jsonl_guess(object);
    struct bytes line = rows__trim(next_line(&rest));
    bool one_a_line = text.data[0] == '{' && !wrapped && line.size == object.size;
    rows->format = one_a_line ? ROWS_JSONL : ROWS_JSON;
    if (dialect != JSONL_PLAIN) {
        guess_dialect(rows, text, dialect);
        rows->format = rows->format == ROWS_JSONL && !one_a_line ? ROWS_JSON : rows->format;
    }
    if (rows->format == ROWS_JSON && text.data[0] == '[') {
        rows__note(rows, "read as a JSON array (--format=json)");
    }
}

/* ---- tables ---- */

/* A title has fewer fields than a row, or empty ones. */
static bool may_be_row(const struct rows__record *record)
{
    bool may_be = record->count > 1;
    for (size_t i = 0; may_be && i < record->count && i < ROWS_COLUMNS_MAX; i++) {
        may_be = rows__trim(record->fields[i]).size > 0;
    }
    return may_be;
}

/* Goes through the first lines of `text` as records of a table; the source stands behind the header
 * then, and only then. */
static bool find_header(struct rows *rows, struct bytes text, char separator)
{
    struct rows trial = {.format = rows->format, .columns = {.separator = separator}};
    struct rows__record record;
    char why[64];
    bool found = false;
    uint64_t row_line = 0; /* of the last line that may be a row */
    size_t row_column_count = 0;
    /* The sample as a source of its own that has ended. */
    trial.source = (struct source){.fd = -1, .coding = SOURCE_UTF8, .line = 1, .ended = true};
    buf_append_bytes(&trial.source.text, text);
    size_t lines_max = rows__is_database(rows->format) ? 1 : HEADER_LINES_MAX;
    for (size_t i = 0; i < lines_max && !found; i++) {
        uint64_t line = trial.source.line;
        if (rows__take_record(&trial, &record, why, sizeof(why)) != ROWS_ROW) {
            break;
        }
        found = rows__read_header(&record, separator, &rows->columns);
        if (found && record.count == row_column_count) {
            rows->row_above_header = row_line;
        } else if (may_be_row(&record)) {
            row_line = line;
            row_column_count = record.count;
        }
        bool names_separator = line == 2 && bytes_has_prefix(text, bytes_of_string("sep="));
        if (found && line > 1 && !names_separator) {
            rows__note(rows, "the header is in line %llu; the lines above it are ignored",
                       (unsigned long long)line);
        }
    }
    for (size_t i = trial.source.at; found && i > 0; i--) {
        (void)source_take(&rows->source);
    }
    rows_close(&trial);
    return found;
}

static bool guess_table(struct rows *rows, struct bytes text)
{
    static const char separators[] = "\t;,";
    for (size_t i = 0; separators[i] != '\0'; i++) {
        bool wanted = rows->format == ROWS_AUTO || (rows->format == ROWS_TSV) == (i == 0);
        if (wanted && find_header(rows, text, separators[i])) {
            rows->format = separators[i] == '\t' ? ROWS_TSV : ROWS_CSV;
            if (rows->guessed && rows->notes.size == 0) {
                rows__note(rows,
                           "read as delimited text with the columns key and value (--format=%s)",
                           rows_format_name(rows->format));
            }
            return true;
        }
    }
    return false;
}

/* ---- lines ---- */

static bool guess_pairs(struct bytes text)
{
    size_t pairs = 0;
    while (text.size > 0) {
        bool whole = memchr(text.data, '\n', text.size) != NULL;
        struct bytes line = rows__trim(next_line(&text));
        if (line.size == 0 || line.data[0] == '#') {
            continue;
        }
        if (rows__is_pair(line)) {
            pairs++;
        } else if (whole || pairs == 0) {
            return false;
        }
    }
    return pairs > 0;
}

static const char *advise_lines(bool is_table, struct bytes text)
{
    struct bytes line = next_line(&text);
    if (!is_table && rows__is_pair(line)) {
        return "not every line is KEY=value; choose the rules with --format=env or "
               "--format=properties";
    }
    if (memchr(line.data, ',', line.size) != NULL) {
        return "the input needs a header that names the columns key and value: (echo key,value; "
               "cat FILE) | shardctl load -";
    }
    if (is_table || memchr(line.data, ';', line.size) != NULL ||
        memchr(line.data, '\t', line.size) != NULL) {
        return "the input needs a header that names the columns key and value; for database output "
               "without one, use --format=postgres or --format=mysql";
    }
    return "the input is not JSON, CSV, TSV or KEY=value; " ONE_ROW
           " (with etcdctl, use get -w json; for multi-line values or Java properties, use "
           "--format=env or --format=properties)";
}

/* [section] of an INI file, not an array of JSON */
static bool is_section(struct bytes text)
{
    return text.size > 1 && text.data[0] == '[' && isalpha(text.data[1]);
}

static bool starts_with_columns(struct bytes text)
{
    struct bytes line = next_line(&text);
    return memchr(line.data, '\t', line.size) != NULL;
}

static void find_database_columns(struct rows *rows, struct bytes text)
{
    if (!find_header(rows, text, '\t')) {
        rows->columns = (struct rows_columns){.separator = '\t', .count = 2, .key = 0, .value = 1};
        rows__note(rows, "no header names the columns key and value; every line is read as a row");
    }
}

void rows__guess(struct rows *rows)
{
    bool is_table = rows->format == ROWS_CSV || rows->format == ROWS_TSV;
    if (rows->format != ROWS_AUTO && rows->format != ROWS_PROPERTIES && !is_table &&
        !rows__is_database(rows->format)) {
        return;
    }
    struct bytes text = take_sample(&rows->source);
    struct bytes trimmed = rows__trim(text);
    const char *advice = advise(trimmed);
    rows->container = decompress_describe_container(text);
    if (trimmed.size == 0 || rows->container != NULL) {
        rows->format = ROWS_JSONL; /* there is no row */
    } else if (rows__is_database(rows->format) && (advice == NULL || starts_with_columns(text))) {
        find_database_columns(rows, text);
    } else if (advice == NULL && rows->format == ROWS_PROPERTIES) {
        return;
    } else if (advice == NULL && !is_table && !is_section(trimmed) &&
               (trimmed.data[0] == '{' || trimmed.data[0] == '[')) {
        guess_json(rows, trimmed);
    } else if (advice == NULL && !(rows->named_format != ROWS_AUTO && guess_pairs(text)) &&
               guess_table(rows, text)) {
        return;
    } else if (advice == NULL && !is_table && rows->named_format != ROWS_AUTO) {
        rows->format = rows->named_format;
        rows__note(rows, "read as --format=%s because of the file name",
                   rows_format_name(rows->format));
    } else if (advice == NULL && !is_table && guess_pairs(text)) {
        rows->format = ROWS_ENV;
        rows__note(rows, "read as lines of KEY=value (--format=env)");
    } else {
        rows->format = ROWS_JSONL;
        if (rows->from_line <= 1) {
            rows->advice = advice != NULL ? advice : advise_lines(is_table, trimmed);
        }
    }
}
