/* Notes for the user: how the input is being read, and which parts of it are not loaded. */
#include "backup/formats/import/rows_internal.h"

#include <stdarg.h>

enum { IGNORED_FIELDS_MAX = 32 };

void rows__note(struct rows *rows, const char *format, ...)
{
    char note[ROWS_NOTE_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(note, sizeof(note), format, arguments);
    va_end(arguments);
    size_t size = strlen(note) + 1;
    if (rows->notes.size == 0 || memmem(rows->notes.data, rows->notes.size, note, size) == NULL) {
        buf_append(&rows->notes, note, size);
    }
}

static const char *consequence_of_ignoring(const char *name)
{
    if (ttl_field_of(bytes_of_string(name)) == TTL_FIELD_DURATION) {
        return " unless it has a unit, as in 30s, so those keys will not expire; for plain "
               "numbers, rename it to ttl_seconds or ttl_ms";
    }
    bool is_expiry = strncasecmp(name, "ttl", 3) == 0 || strcasestr(name, "expir") != NULL ||
                     strcasecmp(name, "lease") == 0 || strcmp(name, "Session") == 0;
    return is_expiry ? " and will not make keys expire; give the remaining time as ttl_ms"
                     : "; only keys, values and TTLs are stored";
}

void rows__note_ignored(struct rows *rows, const char *kind, const char *name)
{
    size_t before = rows->notes.size;
    const char *consequence = consequence_of_ignoring(name);
    if (rows->ignored_count < IGNORED_FIELDS_MAX) {
        rows__note(rows, "the %s \"%.64s\" is not loaded%s", kind, name, consequence);
    } else {
        rows__note(rows, "at least one more %s is not loaded%s", kind, consequence);
    }
    rows->ignored_count += rows->notes.size > before;
}

bool rows_take_note(struct rows *rows, char out[ROWS_NOTE_BYTES_MAX])
{
    if (rows->notes_taken_bytes == rows->notes.size) {
        return false;
    }
    const char *note = (const char *)rows->notes.data + rows->notes_taken_bytes;
    memcpy(out, note, strlen(note) + 1);
    rows->notes_taken_bytes += strlen(note) + 1;
    return true;
}
