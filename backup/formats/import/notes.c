/* Notes for the user: how the input is being read, and which parts of it are not loaded.
 * A part whose loss would change the result is an error instead. */
#include "backup/formats/import/rows_internal.h"

#include <fnmatch.h>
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

static bool is_ignored(const struct rows *rows, const char *name)
{
    for (const char *at = rows->ignored; at != NULL && *at != '\0'; at += strspn(at, ",")) {
        size_t size = strcspn(at, ",");
        if (size == strlen(name) && strncasecmp(at, name, size) == 0) {
            return true;
        }
        at += size;
    }
    return false;
}

/* Returns how to keep the expiry that a field of this name holds, or NULL if it holds none. */
static const char *advise_on_expiry(const struct rows *rows, const char *name)
{
    if (ttl_field_of(bytes_of_string(name)) == TTL_FIELD_DURATION) {
        return "add a unit, as in 30s, or rename it to ttl_seconds or ttl_ms";
    }
    if (rows->format == ROWS_ETCD && strcmp(name, "lease") == 0) {
        return "copy leases with 'shardkv-etcd import'";
    }
    bool is_expiry = fnmatch("@(?(*[-_ .])ttl*|*expir*|exp|?(p)exat|time?(?)to?(?)live*|"
                             "valid?(?)@(until|to)|lease?(?(?)id))",
                             name, FNM_EXTMATCH | FNM_CASEFOLD) == 0 ||
                     (rows->format == ROWS_CONSUL && strcmp(name, "Session") == 0);
    return is_expiry ? "give the remaining time as ttl_ms" : NULL;
}

bool rows__drop_field(struct rows *rows, const char *kind, const char *name, char *why,
                      size_t why_size)
{
    if (is_ignored(rows, name)) {
        return true;
    }
    const char *advice = advise_on_expiry(rows, name);
    if (advice != NULL) {
        (void)snprintf(why, why_size,
                       "the key would never expire, because the %s \"%.40s\" cannot set a TTL; %s, "
                       "or add --ignore='%.40s'",
                       kind, name, advice, name);
        return false;
    }
    size_t before = rows->notes.size;
    if (rows->ignored_count < IGNORED_FIELDS_MAX) {
        rows__note(rows, "the %s \"%.64s\" is not loaded; only keys, values and TTLs are stored",
                   kind, name);
    } else {
        rows__note(rows, "at least one more %s is not loaded", kind);
    }
    rows->ignored_count += rows->notes.size > before;
    return true;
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
