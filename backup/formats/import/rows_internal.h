/* What the files of this room share. */
#ifndef CLIENT_CTL_ROWS_ROWS_INTERNAL_H
#define CLIENT_CTL_ROWS_ROWS_INTERNAL_H

#include "backup/formats/encoding.h"
#include "backup/formats/import/rows.h"

#include <stdio.h>
#include <string.h>

/* guess.c: sets the format and the columns, takes what stands above the first row, and notes
 * what it found. A table's columns are looked for even when the format was given. */
void rows__guess(struct rows *rows);

/* The row whose text is in rows->text. */
enum rows_step rows__parse_json(struct rows *rows, struct jsonl_row *row, char *why,
                                size_t why_size); /* json_rows.c */
enum rows_step rows__parse_pair(struct rows *rows, struct jsonl_row *row, char *why,
                                size_t why_size); /* pairs.c */
/* Does an answer of etcd begin here, which has its rows in "kvs", if there are any? */
bool rows__is_answer(struct bytes text); /* json_rows.c */
/* The next row wherever it begins, which is put into *line. */
enum rows_step rows__next_object(struct rows *rows, struct jsonl_row *row, uint64_t *line,
                                 char *why, size_t why_size); /* json_rows.c */
enum rows_step rows__next_record(struct rows *rows, struct jsonl_row *row, uint64_t *line,
                                 char *why, size_t why_size); /* table.c */

enum rows_step rows__next_property(struct rows *rows, struct jsonl_row *row, uint64_t *line,
                                   char *why, size_t why_size); /* properties.c */

/* notes.c. A repeated note is dropped. All are kept in memory, so they must not vary by row. */
void rows__note(struct rows *rows, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Reports a "column" or "field" whose data cannot be stored. False: it holds the key's expiry, so the
 * row is refused, and `why` says so. */
bool rows__drop_field(struct rows *rows, const char *kind, const char *name, char *why,
                      size_t why_size);
#define ROWS__OR_LITERAL ", or add --literal to store it as written"

/* escapes.c. Whether the text has backslashes, and each one ends it or precedes one of `escapes`. */
bool rows__looks_escaped(struct bytes text, const char *escapes);
/* The control character that `letter` stands for if it is one of `letters`, or else itself. */
uint8_t rows__control_character(uint8_t letter, const char *letters);
/* Decodes what follows a backslash in a database format. Returns -1 at the end of the input. */
int rows__take_escape(struct source *source, enum rows_format format);
static inline bool rows__is_database(enum rows_format format)
{
    return format == ROWS_POSTGRES || format == ROWS_MYSQL;
}

enum rows__field { FIELD_PLAIN, FIELD_QUOTED, FIELD_NULL, FIELD_END_MARKER };

struct rows__record {
    size_t count;                          /* also of those over the maximum, which are not kept */
    struct bytes fields[ROWS_COLUMNS_MAX]; /* into rows->text */
    enum rows__field kinds[ROWS_COLUMNS_MAX];
};
/* What the record's fields say of the columns; false: it is no header. (table.c) */
bool rows__read_header(const struct rows__record *record, char separator,
                       struct rows_columns *columns);
/* One record from the source; returns as rows_next. (table.c) */
enum rows_step rows__take_record(struct rows *rows, struct rows__record *out, char *why,
                                 size_t why_size);

/* Is this a line of KEY=value? (pairs.c) */
bool rows__is_pair(struct bytes line);

/* ROWS_ROW, or ROWS_BAD when key or value has more bytes than a server takes. */
enum rows_step rows__check_sizes(const struct jsonl_row *row, char *why, size_t why_size);
static inline struct bytes rows__trim(struct bytes text)
{
    while (text.size > 0 && strchr(" \t\r\n", text.data[0]) != NULL && text.data[0] != '\0') {
        text.data++;
        text.size--;
    }
    while (text.size > 0 && text.data[text.size - 1] != '\0' &&
           strchr(" \t\r\n", text.data[text.size - 1]) != NULL) {
        text.size--;
    }
    return text;
}

#define ROWS__LEGACY_TEXT                                                                          \
    "the text is not UTF-8; if a Windows program saved it: iconv -f WINDOWS-1252 -t UTF-8 FILE | " \
    "shardctl load -"

#endif
