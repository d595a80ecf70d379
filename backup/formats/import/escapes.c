/* Backslash escapes: detection, and decoding for PostgreSQL's COPY and MySQL's text output. */
#include "backup/formats/import/rows_internal.h"

#include <ctype.h>

bool rows__looks_escaped(struct bytes text, const char *escapes)
{
    const uint8_t *first = text.size > 0 ? memchr(text.data, '\\', text.size) : NULL;
    if (first == NULL) {
        return false;
    }
    size_t at = (size_t)(first - text.data);
    if (at == 2 && isalpha(text.data[0]) && text.data[1] == ':' &&
        (text.size == 3 || text.data[3] != '\\')) {
        return false; /* a Windows path such as C:\temp */
    }
    for (; at + 1 < text.size; at++) {
        if (text.data[at] != '\\') {
            continue;
        }
        uint8_t c = text.data[++at];
        bool lacks_digits =
            (c == 'u' || c == 'x') && (at + 1 == text.size || !isxdigit(text.data[at + 1]));
        if (strchr(escapes, c) == NULL || lacks_digits) {
            return false;
        }
    }
    return true;
}

uint8_t rows__control_character(uint8_t letter, const char *letters)
{
    static const char names[] = "abfnrtvZ0", characters[] = "\a\b\f\n\r\t\v\x1a\0";
    const char *name =
        letter != 0 && strchr(letters, letter) != NULL ? strchr(names, letter) : NULL;
    return name != NULL ? (uint8_t)characters[name - names] : letter;
}

/* Continues `value` with up to two digits. */
static uint8_t take_digits(struct source *source, int base, int value)
{
    for (int i = 0; i < 2; i++) {
        int c = source_peek(source);
        int digit = isdigit(c) ? c - '0' : isxdigit(c) ? tolower(c) - 'a' + 10 : base;
        if (digit >= base) {
            break;
        }
        value = value * base + digit;
        (void)source_take(source);
    }
    return (uint8_t)value;
}

int rows__take_escape(struct source *source, enum rows_format format)
{
    int c = source_take(source);
    if (c < 0) {
        return c;
    }
    if (format == ROWS_MYSQL) {
        return rows__control_character((uint8_t)c, "0bnrtZ");
    }
    if (c >= '0' && c <= '7') {
        return take_digits(source, 8, c - '0');
    }
    if (c == 'x' && isxdigit(source_peek(source))) {
        return take_digits(source, 16, 0);
    }
    return rows__control_character((uint8_t)c, "bfnrtv");
}
