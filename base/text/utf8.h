/* UTF-8 as in RFC 3629: no overlong forms, no surrogates and nothing above U+10FFFF. Pure, and
 * independent of the locale. */
#ifndef BASE_TEXT_UTF8_H
#define BASE_TEXT_UTF8_H

#include "base/bytes.h"

enum {
    UTF8_BYTES_MAX = 4,
    UTF8_INVALID_BYTE = 0xff, /* occurs in no valid text */
};

/* NUL is a valid character. */
bool utf8_is_valid(struct bytes text);
/* Returns the size of the first character, or 0 if it is invalid or truncated. `text` must not be
 * empty. */
size_t utf8_decode(struct bytes text, uint32_t *code);
/* Appends the character, or UTF8_INVALID_BYTE if `code` is a surrogate or too large. */
void utf8_append(struct buf *out, uint32_t code);

#endif
