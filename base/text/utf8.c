/* See utf8.h. glibc's converters would accept codes above U+10FFFF, so this uses libunistring. */
#include "base/text/utf8.h"

#include "base/assert.h"
#include "base/codec.h"

#include <unistr.h>

bool utf8_is_valid(struct bytes text)
{
    return text.size == 0 || u8_check(text.data, text.size) == NULL;
}

size_t utf8_decode(struct bytes text, uint32_t *code)
{
    ASSERT_CMP(text.size, >, 0);
    int size = u8_mbtoucr(code, text.data, text.size);
    return size > 0 ? (size_t)size : 0;
}

void utf8_append(struct buf *out, uint32_t code)
{
    int size = u8_uctomb(buf_reserve(out, UTF8_BYTES_MAX), code, UTF8_BYTES_MAX);
    if (size > 0) {
        out->size += (size_t)size;
    } else {
        put_u8(out, UTF8_INVALID_BYTE);
    }
}
