/* See hex_key.h. */
#include "mapreduce/hex_key.h"

#include "base/codec.h"

#include <stdlib.h>
#include <string.h>

json_t *hex_key_encode(struct bytes key)
{
    struct buf text = {0};
    for (size_t i = 0; i < key.size; i++) {
        buf_printf(&text, "%02x", key.data[i]);
    }
    json_t *hex = json_stringn(text.size > 0 ? (const char *)text.data : "", text.size);
    buf_deinit(&text);
    return hex;
}

struct buf hex_key_decode(const json_t *hex)
{
    const char *text = json_string_value(hex);
    struct buf key = {0};
    size_t size = text != NULL ? strspn(text, "0123456789abcdefABCDEF") : 0;
    for (size_t at = 0; at + 2 <= size; at += 2) {
        const char digits[] = {text[at], text[at + 1], '\0'};
        put_u8(&key, (uint8_t)strtoul(digits, NULL, 16));
    }
    return key;
}
