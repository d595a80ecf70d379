/* See log_format.h. Pure. */
#include "base/log/log_format.h"

#include "base/terminal/escape.h"

#include <errno.h>
#include <stdint.h>
#include <string.h>

enum {
    KEY_BYTES_MAX = 48, /* the journal takes names of up to 64 bytes */
    /* above it, readers of JSON that know only doubles lose the last ones */
    INTEGER_DIGITS_MAX = 15,
};

/* ---- pairs ---- */

struct pair {
    const char *key;
    size_t key_size;
    const char *value;
    size_t value_size;
};

static bool is_key_byte(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' ||
           c == '.' || c == '-';
}

/* The size of the key when a pair begins here; 0: none does. */
static size_t key_at(const char *text)
{
    size_t size = 0;
    while (size < KEY_BYTES_MAX && is_key_byte(text[size])) {
        size++;
    }
    return text[size] == '=' ? size : 0;
}

/* Takes the next pair off *text; false: there is none. What stands before the first key is skipped. */
static bool next_pair(const char **text, struct pair *out)
{
    const char *at = *text;
    while (*at != '\0' && (*at == ' ' || key_at(at) == 0)) {
        at += strcspn(at, " ");
        at += strspn(at, " ");
    }
    if (*at == '\0') {
        return false;
    }
    out->key = at;
    out->key_size = key_at(at);
    at += out->key_size + 1;
    const char *quote = *at == '"' ? strchr(at + 1, '"') : NULL;
    if (quote != NULL) {
        out->value = at + 1;
        out->value_size = (size_t)(quote - out->value);
        *text = quote + 1;
        return true;
    }
    out->value = at;
    at += strcspn(at, " ");
    while (*at != '\0' && key_at(at + strspn(at, " ")) == 0) { /* a value of several words */
        at += strspn(at, " ");
        at += strcspn(at, " ");
    }
    out->value_size = (size_t)(at - out->value);
    *text = at;
    return true;
}

/* A name stands in a record once: the last of its pairs counts, and none that the record has itself. */
static bool is_outdone(const struct pair *pair, const char *rest)
{
    static const char *const own[] = {"time", "level", "event", "cut"};
    for (size_t i = 0; i < sizeof(own) / sizeof(own[0]); i++) {
        if (strlen(own[i]) == pair->key_size && memcmp(own[i], pair->key, pair->key_size) == 0) {
            return true;
        }
    }
    struct pair later;
    while (next_pair(&rest, &later)) {
        if (later.key_size == pair->key_size && memcmp(later.key, pair->key, pair->key_size) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- output ---- */

struct out {
    char *text;
    size_t size;
    size_t room;
    bool full; /* nothing more goes in */
};

static void add(struct out *out, const char *text, size_t size)
{
    if (out->full || size > out->room - out->size) {
        out->full = true;
        return;
    }
    memcpy(out->text + out->size, text, size);
    out->size += size;
}

static void add_text(struct out *out, const char *text)
{
    add(out, text, strlen(text));
}

static void add_json_string(struct out *out, const char *text, size_t size)
{
    static const char digits[] = "0123456789abcdef";
    add(out, "\"", 1);
    for (size_t i = 0; i < size;) {
        uint8_t c = (uint8_t)text[i];
        struct escaped next = escape_character(bytes_of(text + i, size - i));
        if (c == '"' || c == '\\') {
            const char escaped[] = {'\\', (char)c};
            add(out, escaped, sizeof(escaped));
        } else if (next.is_changed && next.input_size == 1) { /* JSON has no \xHH */
            const char escaped[] = {'\\', 'u', '0', '0', digits[c >> 4], digits[c & 15]};
            add(out, escaped, sizeof(escaped));
        } else {
            add_text(out, next.text);
        }
        i += next.input_size;
    }
    add(out, "\"", 1);
}

static bool is_integer(const struct pair *pair)
{
    return pair->value_size > 0 && pair->value_size <= INTEGER_DIGITS_MAX &&
           strspn(pair->value, "0123456789") >= pair->value_size &&
           (pair->value[0] != '0' || pair->value_size == 1);
}

static void add_json_member(struct out *out, const char *key, size_t key_size, const char *value,
                            size_t value_size, bool as_it_is)
{
    size_t before = out->size;
    add(out, out->size == 1 ? "" : ",", out->size == 1 ? 0 : 1);
    add_json_string(out, key, key_size);
    add(out, ":", 1);
    if (as_it_is) {
        add(out, value, value_size);
    } else {
        add_json_string(out, value, value_size);
    }
    if (out->full) {
        out->size = before; /* whole or not at all */
    }
}

/* `behind`: pairs that come after these; or "". */
static void add_json_pairs(struct out *out, const char *pairs, const char *behind)
{
    struct pair pair;
    while (next_pair(&pairs, &pair)) {
        if (!is_outdone(&pair, pairs) && !is_outdone(&pair, behind)) {
            add_json_member(out, pair.key, pair.key_size, pair.value, pair.value_size,
                            is_integer(&pair));
        }
    }
}

size_t log_format_json(const struct log_record *record, char *text, size_t size)
{
    static const char cut[] = ",\"cut\":true";
    struct out out = {.text = text, .room = size - sizeof(cut) - 1};
    add(&out, "{", 1);
    add_json_member(&out, "time", 4, record->time, strlen(record->time), false);
    add_json_member(&out, "level", 5, record->level, strlen(record->level), false);
    add_json_member(&out, "event", 5, record->event, strlen(record->event), false);
    add_json_pairs(&out, record->context, record->pairs);
    add_json_pairs(&out, record->pairs, "");
    out.room = size;
    if (out.full) {
        out.full = false;
        add(&out, cut, sizeof(cut) - 1);
    }
    add(&out, "}", 1);
    return out.size;
}

/* No newline gets into a value: one would begin another field. */
static void add_journal_value(struct out *out, const char *text, size_t size)
{
    for (size_t i = 0; i < size;) {
        struct escaped next = escape_character(bytes_of(text + i, size - i));
        add_text(out, (uint8_t)text[i] < 0x20 ? " " : next.text);
        i += next.input_size;
    }
}

static void add_journal_pairs(struct out *out, const char *pairs, const char *behind)
{
    struct pair pair;
    while (next_pair(&pairs, &pair)) {
        size_t before = out->size;
        if (is_outdone(&pair, pairs) || is_outdone(&pair, behind)) {
            continue;
        }
        add_text(out, "SHARDKV_");
        for (size_t i = 0; i < pair.key_size; i++) {
            char c = pair.key[i];
            char name = (char)(c >= 'a' && c <= 'z'   ? c - 'a' + 'A'
                               : c == '.' || c == '-' ? '_'
                                                      : c);
            add(out, &name, 1);
        }
        add(out, "=", 1);
        add_journal_value(out, pair.value, pair.value_size);
        add(out, "\n", 1);
        if (out->full) {
            out->size = before;
        }
    }
}

size_t log_format_journal(const struct log_record *record, char *text, size_t size)
{
    static const char priorities[] = {
        [LOG_DEBUG] = '7', [LOG_INFO] = '6', [LOG_WARN] = '4', [LOG_ERROR] = '3'};
    struct out out = {.text = text, .room = size};
    add_text(&out, "PRIORITY=");
    add(&out, &priorities[record->severity], 1);
    add_text(&out, "\nSYSLOG_IDENTIFIER=");
    add_text(&out, program_invocation_short_name);
    add_text(&out, "\nEVENT=");
    add_journal_value(&out, record->event, strlen(record->event));
    add_text(&out, "\nMESSAGE=");
    add_journal_value(&out, record->event, strlen(record->event));
    add_text(&out, record->pairs[0] == '\0' ? "" : " ");
    add_journal_value(&out, record->pairs, strlen(record->pairs));
    add_text(&out, "\n");
    add_journal_pairs(&out, record->context, record->pairs);
    add_journal_pairs(&out, record->pairs, "");
    return out.size;
}
