/* Makes untrusted bytes safe to show on a terminal or in a log. Pure.
 *
 * Printable UTF-8 stays as it is. An ASCII control character, or a byte that is not valid UTF-8,
 * becomes \xHH. A C1 control, a line separator, or a character that reorders or hides text becomes
 * \uHHHH, which JSON reads back as the same character. */
#ifndef BASE_TERMINAL_ESCAPE_H
#define BASE_TERMINAL_ESCAPE_H

#include "base/bytes.h"

struct escaped {
    size_t input_size; /* at least 1 */
    bool is_changed;
    char text[sizeof("\\uHHHH")];
};

/* Converts the first character of `text`, which must not be empty. */
struct escaped escape_character(struct bytes text);
void escape_append(struct buf *out, struct bytes text);

#endif
