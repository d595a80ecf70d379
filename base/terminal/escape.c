/* See escape.h. */
#include "base/terminal/escape.h"

#include "base/assert.h"
#include "base/text/utf8.h"

#include <stdio.h>
#include <string.h>

/* The joiners U+200C and U+200D are absent, because Persian text and emoji need them. */
static bool is_unicode_control(uint32_t code)
{
    return (code >= 0x80 && code <= 0x9f) || code == 0x61c || code == 0x200b || code == 0x200e ||
           code == 0x200f || (code >= 0x2028 && code <= 0x202e) ||
           (code >= 0x2060 && code <= 0x206f) || code == 0xfeff;
}

struct escaped escape_character(struct bytes text)
{
    ASSERT_CMP(text.size, >, 0);
    uint32_t code = 0;
    struct escaped out = {.input_size = utf8_decode(text, &code), .is_changed = true};
    if (out.input_size == 0 || code < 0x20 || code == 0x7f) {
        out.input_size = 1;
        (void)snprintf(out.text, sizeof(out.text), "\\x%02x", text.data[0]);
    } else if (is_unicode_control(code)) {
        (void)snprintf(out.text, sizeof(out.text), "\\u%04x", (uint16_t)code);
    } else {
        out.is_changed = false;
        memcpy(out.text, text.data, out.input_size);
    }
    return out;
}

void escape_append(struct buf *out, struct bytes text)
{
    for (size_t at = 0; at < text.size;) {
        struct escaped next = escape_character(bytes_of(text.data + at, text.size - at));
        buf_append_bytes(out, bytes_of_string(next.text));
        at += next.input_size;
    }
}
