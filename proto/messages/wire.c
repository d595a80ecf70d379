/* See wire.h. */
#include "proto/messages/wire.h"

#include "base/text/utf8.h"

#include <pb_decode.h>
#include <pb_encode.h>

enum { ARRAY_CAPACITY_MIN = 4 };

bool wire__read_number(struct bytes *rest, enum wire_type type, uint64_t *out)
{
    pb_istream_t stream = pb_istream_from_buffer(rest->data, rest->size);
    bool good = false; /* for the wire types that proto3 does not have */
    uint32_t narrow = 0;
    switch (type) {
    case WIRE_VARINT:
        good = pb_decode_varint(&stream, out);
        break;
    case WIRE_FIXED64:
        good = pb_decode_fixed64(&stream, out);
        break;
    case WIRE_FIXED32:
        good = pb_decode_fixed32(&stream, &narrow);
        *out = narrow;
        break;
    case WIRE_SIZED:
        break;
    }
    *rest = bytes_of(stream.state, stream.bytes_left);
    return good;
}

bool wire_next_number(struct wire_reader *r, enum wire_type type, struct bytes *rest)
{
    bool is_first = rest->data == NULL;
    if (is_first && r->type != WIRE_SIZED) {
        *rest = bytes_of("", 0);
        return true;
    }
    if (is_first) {
        *rest = r->bytes;
        r->type = type;
    }
    if (r->error != 0 || rest->size == 0) {
        return false;
    }
    wire_fail(r, wire_read_number(rest, type, &r->number) ? 0 : ERR_PROTOCOL);
    return r->error == 0;
}

double wire_get_double(struct wire_reader *r)
{
    uint64_t bits = wire_get_number(r, WIRE_FIXED64, UINT64_MAX);
    double number;
    memcpy(&number, &bits, sizeof(number));
    return number;
}

size_t wire_get_copy(struct wire_reader *r, uint8_t *out, size_t capacity)
{
    struct bytes bytes = wire_get_bytes(r, capacity);
    if (bytes.size > 0) {
        memcpy(out, bytes.data, bytes.size);
    }
    return bytes.size;
}

static bool is_text(struct bytes text)
{
    return text.size == 0 || (memchr(text.data, 0, text.size) == NULL && utf8_is_valid(text));
}

static bool is_address(struct bytes text)
{
    for (size_t i = 0; i < text.size; i++) {
        if (text.data[i] <= ' ' || text.data[i] > '~') {
            return false;
        }
    }
    return true;
}

int wire_text_copy(struct bytes text, enum wire_text_kind kind, char *out, size_t capacity)
{
    if (text.size >= capacity) {
        return ERR_TOO_LARGE;
    }
    if (!(kind == WIRE_ADDRESS ? is_address(text) : is_text(text))) {
        return ERR_PROTOCOL;
    }
    if (text.size > 0) {
        memcpy(out, text.data, text.size);
    }
    out[text.size] = '\0';
    return 0;
}

void wire_get_text(struct wire_reader *r, enum wire_text_kind kind, char *out, size_t capacity)
{
    wire_fail(r, wire_text_copy(wire_get_bytes(r, SIZE_MAX), kind, out, capacity));
}

void wire_text_clean(char *text, size_t size)
{
    if (is_text(bytes_of(text, size))) {
        return;
    }
    for (size_t i = 0; i < size; i++) {
        if (text[i] == '\0' || (uint8_t)text[i] > 0x7f) {
            text[i] = '?';
        }
    }
}

void *wire_array_add(void *items, uint32_t count, size_t element_bytes)
{
    bool is_full = count == 0 || (count >= ARRAY_CAPACITY_MIN && (count & (count - 1)) == 0);
    if (is_full) {
        items = mem_realloc(items, (count == 0 ? ARRAY_CAPACITY_MIN : 2 * (size_t)count) * element_bytes);
    }
    memset((uint8_t *)items + count * element_bytes, 0, element_bytes);
    return items;
}

void wire__write_fixed(uint8_t *at, enum wire_type type, uint64_t number)
{
    pb_ostream_t stream = pb_ostream_from_buffer(at, sizeof(number));
    uint32_t narrow = (uint32_t)number;
    bool fits = type == WIRE_FIXED64 ? pb_encode_fixed64(&stream, &number)
                                     : pb_encode_fixed32(&stream, &narrow);
    ASSERT(fits);
}

void wire_put_double(struct wire_writer *w, uint32_t field, double number)
{
    uint64_t bits;
    memcpy(&bits, &number, sizeof(bits));
    wire_put_number(w, field, WIRE_FIXED64, bits);
}

void wire_put_text(struct wire_writer *w, uint32_t field, enum wire_text_kind kind,
                   const char *text, size_t capacity)
{
    size_t size = strnlen(text, capacity);
    ASSERT_CMP(size, <, capacity);
    wire_put_bytes(w, field, bytes_of(text, size));
    if (kind == WIRE_TEXT && w->data != NULL) {
        wire_text_clean((char *)w->data + w->size - size, size);
    }
}

void wire_append_encoded(struct buf *out, uint32_t field,
                         void (*encode)(const void *value, struct buf *out), const void *value)
{
    struct buf encoded = {};
    encode(value, &encoded);
    if (encoded.size > 0) {
        WIRE_APPEND(out, wire_put_bytes(w, field, buf_view(&encoded)););
    }
    buf_deinit(&encoded);
}
