/* JSON objects as rows: one a line, or wherever they stand. A file that is one array, or one
 * object around etcd's "kvs", is walked bracket by bracket, and only the row at hand is given to
 * the parser. */
#include "backup/formats/import/rows_internal.h"

#include "base/mutant.h"
#include "base/text/utf8.h"

enum { TAIL_BYTES_MAX = 256 };

static enum jsonl_dialect dialect_of(const struct rows *rows)
{
    return rows->format == ROWS_ETCD     ? JSONL_ETCD
           : rows->format == ROWS_CONSUL ? JSONL_CONSUL
                                         : JSONL_PLAIN;
}

/* etcdctl omits an empty value, so only the other rows show whether it ran with --keys-only. No
 * empty value may be stored before that is known. Base64 cannot contain the quotes. */
static bool find_etcd_value_ahead(struct source *source)
{
    static const char name[] = "\"value\"";
    for (size_t searched = 0;;) {
        struct bytes ahead = source_ahead(source);
        if (ahead.size > searched &&
            memmem(ahead.data + searched, ahead.size - searched, name, sizeof(name) - 1) != NULL) {
            return true;
        }
        searched = ahead.size > sizeof(name) ? ahead.size - sizeof(name) : 0;
        if (ahead.size >= ROWS_TEXT_BYTES_MAX || !source_read_on(source)) {
            return false;
        }
    }
}

static enum rows_step refuse_partial(struct rows *rows, const char *text, char *why,
                                     size_t why_size)
{
    rows->is_partial = true;
    (void)snprintf(why, why_size, "%s", text);
    return ROWS_BROKEN;
}

enum rows_step rows__parse_json(struct rows *rows, struct jsonl_row *row, char *why,
                                size_t why_size)
{
    struct bytes text = buf_view(&rows->text);
    if (jsonl_parse_as(dialect_of(rows), text, row, why, why_size) != 0) {
        if (!utf8_is_valid(text)) {
            (void)snprintf(why, why_size, "%s", ROWS__LEGACY_TEXT);
        }
        return ROWS_BAD;
    }
    bool is_plain = rows->format == ROWS_JSONL || rows->format == ROWS_JSON;
    if (rows->guessed && is_plain && row->has_revision && !rows->revisions_are_plain) {
        (void)snprintf(why, why_size,
                       "the input mixes etcd objects with other rows; use --format=etcd to "
                       "decode all rows from base64, or --format=%s to decode none",
                       rows_format_name(rows->format));
        return ROWS_BAD;
    }
    if (rows->format == ROWS_ETCD && !rows->has_etcd_values && !rows->literal) {
        rows->has_etcd_values = row->value.size > 0 || find_etcd_value_ahead(&rows->source);
        if (!rows->has_etcd_values) {
            return refuse_partial(rows,
                                  "the etcd output has no values; run etcdctl without --keys-only, "
                                  "or add --literal if all values are empty",
                                  why, why_size);
        }
    }
    for (size_t at = 0; at < row->ignored.size;) {
        const char *name = (const char *)row->ignored.data + at;
        if (!rows__drop_field(rows, "field", name, why, why_size)) {
            return ROWS_BAD;
        }
        at += strlen(name) + 1;
    }
    return ROWS_ROW;
}

/* ---- objects wherever they stand ---- */

/* In whatever order its members stand: `jq -S` begins with "count". */
bool rows__is_answer(struct bytes text)
{
    text = rows__trim(text);
    if (text.size == 0 || text.data[0] != '{') {
        return false;
    }
    text = rows__trim(bytes_of(text.data + 1, text.size - 1));
    if (bytes_has_prefix(text, bytes_of_string("\"header\"")) ||
        bytes_has_prefix(text, bytes_of_string("\"kvs\""))) {
        return true;
    }
    size_t head = text.size < TAIL_BYTES_MAX ? text.size : TAIL_BYTES_MAX;
    return bytes_has_prefix(text, bytes_of_string("\"count\"")) &&
           memmem(text.data, head, "\"header\"", strlen("\"header\"")) != NULL;
}

/* Has what was taken of an object just come to "kvs": ? */
static bool ends_in_kvs(struct bytes text)
{
    static const char name[] = "\"kvs\"";
    text = rows__trim(text);
    if (text.size == 0 || text.data[text.size - 1] != ':') {
        return false;
    }
    text.size--;
    text = rows__trim(text);
    return text.size >= sizeof(name) - 1 &&
           memcmp(text.data + text.size - (sizeof(name) - 1), name, sizeof(name) - 1) == 0;
}

/* A row may have a member named "kvs" too. */
static bool is_row_so_far(struct bytes text)
{
    return memmem(text.data, text.size, "\"key", strlen("\"key")) != NULL ||
           memmem(text.data, text.size, "\"Key", strlen("\"Key")) != NULL;
}

enum taken { TAKEN, TAKEN_ARRAY, TAKEN_TOO_LONG, TAKEN_NO_END, TAKEN_PAGE };

/* The rest of an object or array whose first bracket was taken, into `text`. TAKEN_ARRAY: it is
 * etcd's wrapper, whose rows begin here. */
static enum taken take_rest(struct source *source, struct buf *text)
{
    uint32_t depth = 1;
    bool in_string = false;
    while (depth > 0) {
        int c = source_take(source);
        if (c < 0) {
            return TAKEN_NO_END;
        }
        if (text->size == ROWS_TEXT_BYTES_MAX) {
            return TAKEN_TOO_LONG;
        }
        if (!in_string && c == '[' && depth == 1 && ends_in_kvs(buf_view(text)) &&
            !is_row_so_far(buf_view(text))) {
            return TAKEN_ARRAY;
        }
        uint8_t byte = (uint8_t)c;
        buf_append(text, &byte, 1);
        if (in_string && c == '\\' && (c = source_take(source)) >= 0) {
            byte = (uint8_t)c;
            buf_append(text, &byte, 1);
        } else if (c == '"') {
            in_string = !in_string;
        } else if (!in_string && (c == '{' || c == '[')) {
            depth++;
        } else if (!in_string && (c == '}' || c == ']')) {
            depth--;
        }
    }
    return TAKEN;
}

/* What stands where an object should; up to the next separator. */
static void take_word(struct source *source, struct buf *text)
{
    for (int c; (c = source_peek(source)) >= 0 && strchr(",]}\r\n", c) == NULL;) {
        uint8_t byte = (uint8_t)source_take(source);
        if (text->size < TAIL_BYTES_MAX) {
            buf_append(text, &byte, 1);
        }
    }
}

static enum rows_step tell_no_end(struct rows *rows, enum taken taken, char *why, size_t why_size)
{
    if (taken == TAKEN_PAGE) {
        return refuse_partial(rows,
                              "the etcd output is incomplete: etcd has more rows; run etcdctl "
                              "without --limit, or select this page with jq .kvs",
                              why, why_size);
    }
    if (rows->source.error != 0 || taken == TAKEN_NO_END) {
        (void)snprintf(why, why_size,
                       "the JSON value that starts here is incomplete: the input "
                       "is cut off");
    } else {
        (void)snprintf(why, why_size,
                       "the JSON value that starts here exceeds the row size limit: a quote or a "
                       "bracket may be missing");
    }
    return ROWS_BROKEN;
}

/* What follows etcd's "kvs": [ ... ]. TAKEN_PAGE: etcd has more rows. */
static enum taken take_tail(struct rows *rows)
{
    buf_clear(&rows->text);
    enum taken taken = take_rest(&rows->source, &rows->text);
    buf_append(&rows->text, "", 1);
    const char *more = strstr((const char *)rows->text.data, "\"more\"");
    more = more != NULL ? more + strlen("\"more\"") : "";
    rows->in_wrapper = false;
    rows->has_etcd_values = false;
    return strncmp(more + strspn(more, " \t\r\n:"), "true", 4) == 0 ? TAKEN_PAGE : taken;
}

enum rows_step rows__next_object(struct rows *rows, struct jsonl_row *row, uint64_t *line,
                                 char *why, size_t why_size)
{
    struct source *source = &rows->source;
    for (;;) {
        source_skip_mark(source);
        int c = source_peek(source);
        *line = source->line;
        if (c < 0) {
            return rows->in_array && !MUTANT(truncated_import_accepted)
                       ? tell_no_end(rows, TAKEN_NO_END, why, why_size)
                       : ROWS_END;
        }
        enum taken taken = TAKEN;
        buf_clear(&rows->text);
        if (c == '[' && !rows->in_array) {
            (void)source_take(source);
            rows->in_array = true;
        } else if (c == ']' && rows->in_array) {
            (void)source_take(source);
            rows->in_array = false;
            taken = rows->in_wrapper ? take_tail(rows) : TAKEN;
        } else if (c == '{' || c == '[') {
            uint8_t byte = (uint8_t)source_take(source);
            buf_append(&rows->text, &byte, 1);
            taken = take_rest(source, &rows->text);
            bool is_row = rows->format != ROWS_ETCD || !rows__is_answer(buf_view(&rows->text));
            if (taken == TAKEN && is_row) {
                return rows__parse_json(rows, row, why, why_size);
            }
        } else if (c != '\0' && strchr(" \t\r\n,", c) != NULL) {
            (void)source_take(source);
        } else {
            uint8_t byte = (uint8_t)source_take(source); /* also a bracket that closes nothing */
            buf_append(&rows->text, &byte, 1);
            take_word(source, &rows->text);
            return rows__parse_json(rows, row, why, why_size);
        }
        if (taken == TAKEN_ARRAY) {
            rows->in_array = true;
            rows->in_wrapper = true;
        } else if (taken != TAKEN) {
            return tell_no_end(rows, taken, why, why_size);
        }
    }
}
