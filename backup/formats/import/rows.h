/* Keys and values from files as people and other tools have them: the reading side of `load`.
 *
 *     rows_open(&rows, fd, ROWS_AUTO, 1, &stop);
 *     while ((step = rows_next(&rows, &row, why, sizeof(why))) != ROWS_END) { ... }
 *
 * The format is guessed from the beginning, which is told (rows_take_note), or given. What could be read
 * in two ways is refused with the words that make it plain, never guessed at. So is a row
 * that would lose its expiry, or that shows signs of corruption by the program that wrote it. A file is read as a
 * stream: what is held is one row and one piece of the file, whatever its size.
 *
 *     jsonl   {"key": "a", "value": "b"} in each line; "key_base64", "value_base64"
 *     json    the same objects in an array, one after the other, or over several lines
 *     etcd    as etcdctl get -w json prints them, whole or its "kvs" alone: everything in base64
 *     consul  as consul kv export prints them: values in base64
 *     csv     a row of column names, among them key and value; commas or semicolons; quotes
 *     tsv     the same with tabs
 *     postgres, mysql  tabs, and that database's backslash escapes instead of quotes
 *     env     KEY=value in each line, # before comments
 *     properties  Java properties
 *
 * Thread: one. */
#ifndef CLIENT_CTL_ROWS_ROWS_H
#define CLIENT_CTL_ROWS_ROWS_H

#include "backup/formats/import/source.h"
#include "backup/formats/jsonl.h"
#include "backup/formats/ttl_field.h"
#include "proto/limits.h"

enum rows_format {
    ROWS_AUTO,
    ROWS_JSONL,
    ROWS_JSON,
    ROWS_ETCD,
    ROWS_CONSUL,
    ROWS_CSV,
    ROWS_TSV,
    ROWS_POSTGRES,
    ROWS_MYSQL,
    ROWS_PROPERTIES,
    ROWS_ENV,
};
#define ROWS_FORMATS "auto, jsonl, json, etcd, consul, csv, tsv, postgres, mysql, env or properties"

enum {
    /* The text of one row: its bytes may each stand as \u00ff. A quote or a bracket that never
     * closes ends here, not in the whole file. */
    ROWS_TEXT_BYTES_MAX = 6 * (KEY_BYTES_MAX + VALUE_BYTES_MAX) + 64 * 1024,
    ROWS_COLUMNS_MAX = 256,
    ROWS_NOTE_BYTES_MAX = 256,
};

struct rows_columns { /* of delimited text */
    char separator;
    bool skips_blanks; /* the header has one behind each separator, so they are no part of values */
    bool has_quotes;   /* in the header */
    size_t count;      /* of the header */
    size_t key, value; /* which column */
    bool key_is_base64, value_is_base64;
    struct rows_column {
        char name[JSONL_NAME_BYTES_MAX];
        enum ttl_field ttl;
        bool reported; /* as not loaded */
    } all[ROWS_COLUMNS_MAX];
};

struct rows {
    struct source source;
    enum rows_format format; /* ROWS_AUTO until the first rows_next */
    bool guessed;
    enum rows_format named_format; /* what the file name suggests, or ROWS_AUTO */
    uint64_t from_line; /* rows that begin before it are passed over */
    const volatile sig_atomic_t *stop;
    struct buf text; /* of the present row */
    struct rows_columns columns;
    bool in_array, in_wrapper; /* json: within [ ... ], within etcd's { "kvs": [ ... ] } */
    bool revisions_are_plain;  /* etcd's objects, whose text somebody has decoded already */
    bool has_etcd_values;      /* the current etcd response is not from --keys-only */
    bool is_partial;           /* ROWS_BROKEN: the input lacks rows or values of its source */
    uint64_t row_above_header; /* the line of one; 0: there is none */
    /* The user's choices; set them before reading. */
    bool literal;        /* store suspicious keys and values as they are written */
    const char *ignored; /* columns and fields that are not wanted, separated by commas; or NULL */
    const char *advice; /* for the first row that cannot be read; NULL: none */
    bool begun;
    const char *container; /* not NULL: the input is this kind of archive, and has no rows */
    struct buf notes;      /* every note so far, each followed by NUL */
    size_t notes_taken_bytes;
    size_t ignored_count; /* notes about fields that are not loaded */
};

/* ERR_INVALID: there is no such format. */
int rows_format_parse(const char *name, enum rows_format *out) MUST_USE;
const char *rows_format_name(enum rows_format format);

/* `stop`, see source.h. `fd` stays the caller's. */
void rows_open(struct rows *rows, int fd, enum rows_format format, uint64_t from_line,
               const volatile sig_atomic_t *stop);
/* Lets the file name decide between env and properties, which look alike. Call it before reading. */
void rows_set_path(struct rows *rows, const char *path);
void rows_close(struct rows *rows);

enum rows_step {
    ROWS_ROW,    /* `row` holds it */
    ROWS_BAD,    /* this one cannot be taken, `why` says why; the next call goes on behind it */
    ROWS_BROKEN, /* nor can anything behind it */
    ROWS_END,
};
/* `*line`: where the row begins, from 1; at the end the line behind the last one. */
enum rows_step rows_next(struct rows *rows, struct jsonl_row *row, uint64_t *line, char *why,
                         size_t why_size);
/* Copies the next note for the user to `out`; false: there is none. A row can add several. */
bool rows_take_note(struct rows *rows, char out[ROWS_NOTE_BYTES_MAX]);

#endif
