/* See rows.h: choosing the reader, and the formats whose rows are lines. */
#include "backup/formats/import/rows_internal.h"

#include <fnmatch.h>

static const char *const names[] = {
    [ROWS_AUTO] = "auto",
    [ROWS_JSONL] = "jsonl",
    [ROWS_JSON] = "json",
    [ROWS_ETCD] = "etcd",
    [ROWS_CONSUL] = "consul",
    [ROWS_CSV] = "csv",
    [ROWS_TSV] = "tsv",
    [ROWS_ENV] = "env",
    [ROWS_POSTGRES] = "postgres",
    [ROWS_MYSQL] = "mysql",
    [ROWS_PROPERTIES] = "properties",
};

int rows_format_parse(const char *name, enum rows_format *out)
{
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (strcasecmp(name, names[i]) == 0) {
            *out = (enum rows_format)i;
            return 0;
        }
    }
    return ERR_INVALID;
}

const char *rows_format_name(enum rows_format format)
{
    return names[format];
}

enum rows_step rows__check_sizes(const struct jsonl_row *row, char *why, size_t why_size)
{
    const struct buf *parts[] = {&row->key, &row->value};
    const size_t limits[] = {KEY_BYTES_MAX, VALUE_BYTES_MAX};
    for (size_t i = 0; i < 2; i++) {
        if (parts[i]->size > limits[i]) {
            (void)snprintf(why, why_size, "the %s has %zu bytes; at most %zu are allowed",
                           i == 0 ? "key" : "value", parts[i]->size, limits[i]);
            return ROWS_BAD;
        }
    }
    return ROWS_ROW;
}

void rows_open(struct rows *rows, int fd, enum rows_format format, uint64_t from_line,
               const volatile sig_atomic_t *stop)
{
    *rows = (struct rows){
        .format = format, .guessed = format == ROWS_AUTO, .from_line = from_line, .stop = stop};
    source_init(&rows->source, fd, stop);
}

void rows_set_path(struct rows *rows, const char *path)
{
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path;
    if (fnmatch("*.properties?(.*)", name, FNM_EXTMATCH | FNM_CASEFOLD) == 0) {
        rows->named_format = ROWS_PROPERTIES;
    } else if (fnmatch("*.env?(.*)", name, FNM_EXTMATCH | FNM_CASEFOLD) == 0) {
        rows->named_format = ROWS_ENV;
    }
}

void rows_close(struct rows *rows)
{
    source_deinit(&rows->source);
    buf_deinit(&rows->text);
    buf_deinit(&rows->notes);
}

static enum rows_step next_of_lines(struct rows *rows, struct jsonl_row *row, uint64_t *line,
                                    char *why, size_t why_size)
{
    for (;;) {
        *line = rows->source.line;
        source_skip_mark(&rows->source);
        if (source_peek(&rows->source) < 0) {
            return ROWS_END;
        }
        buf_clear(&rows->text);
        bool whole = rows->format == ROWS_ENV
                         ? source_take_plain_line(&rows->source, ROWS_TEXT_BYTES_MAX, &rows->text)
                         : source_take_line(&rows->source, ROWS_TEXT_BYTES_MAX, &rows->text);
        struct bytes text = rows__trim(buf_view(&rows->text));
        /* An env value can span lines, so a skipped row must be parsed too. */
        if ((*line < rows->from_line && rows->format != ROWS_ENV) || (whole && text.size == 0)) {
            continue;
        }
        if (!whole) {
            (void)snprintf(why, why_size, "the line exceeds the row size limit");
            return ROWS_BAD;
        }
        if (rows->format != ROWS_ENV) {
            return rows__parse_json(rows, row, why, why_size);
        }
        if (text.data[0] != '#') {
            return rows__parse_pair(rows, row, why, why_size);
        }
    }
}

static enum rows_step next(struct rows *rows, struct jsonl_row *row, uint64_t *line, char *why,
                           size_t why_size)
{
    enum rows_step step = ROWS_END;
    do {
        switch (rows->format) {
        case ROWS_JSONL:
        case ROWS_ENV:
        case ROWS_AUTO: /* unknown: its first line is refused */
            step = next_of_lines(rows, row, line, why, why_size);
            break;
        case ROWS_PROPERTIES:
            step = rows__next_property(rows, row, line, why, why_size);
            break;
        case ROWS_JSON:
        case ROWS_ETCD:
        case ROWS_CONSUL:
            step = rows__next_object(rows, row, line, why, why_size);
            break;
        case ROWS_CSV:
        case ROWS_TSV:
        case ROWS_POSTGRES:
        case ROWS_MYSQL:
            step = rows__next_record(rows, row, line, why, why_size);
            break;
        }
    } while (*line < rows->from_line && (step == ROWS_ROW || step == ROWS_BAD));
    return step;
}

enum rows_step rows_next(struct rows *rows, struct jsonl_row *row, uint64_t *line, char *why,
                         size_t why_size)
{
    if (!rows->begun) {
        rows->begun = true;
        rows__guess(rows);
    }
    *line = rows->source.line;
    if (rows->container != NULL) {
        (void)snprintf(why, why_size, "the input is %s; extract it, or save its rows as CSV",
                       rows->container);
        return ROWS_BROKEN;
    }
    if (rows->row_above_header != 0 && rows->row_above_header >= rows->from_line) {
        (void)snprintf(why, why_size,
                       "line %llu looks like a row, but is above the header; move the header to "
                       "the top, or skip a title with --from-line=%llu",
                       (unsigned long long)rows->row_above_header, (unsigned long long)*line);
        *line = 1;
        return ROWS_BROKEN;
    }
    row->ttl_ms = 0;
    enum rows_step step = next(rows, row, line, why, why_size);
    if (rows->stop != NULL && *rows->stop != 0) {
        return ROWS_END; /* a row may be cut in two */
    }
    if (rows->source.error != 0) {
        (void)snprintf(why, why_size, "cannot read the input: %s", rows->source.error_text);
        return ROWS_BROKEN;
    }
    if (step == ROWS_BAD && rows->advice != NULL) {
        (void)snprintf(why, why_size, "%s", rows->advice);
        rows->advice = NULL; /* what else is wrong has other reasons */
    }
    return step;
}
