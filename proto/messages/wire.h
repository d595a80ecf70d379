/* The reader and the writer that the generated codecs use. Private to proto/.
 *
 * A message is encoded in two passes: the first only counts, and the second writes into reserved
 * space. nanopb converts fixed-width numbers and the longest varints. Its tables are not used,
 * because they copy bytes or need a callback for each field, and would be most of a scan's cost.
 * Any thread. */
#ifndef PROTO_WIRE_H
#define PROTO_WIRE_H

#include "base/assert.h"
#include "base/bytes.h"
#include "base/error.h"

#include <stdlib.h>
#include <string.h>

/* The generated files are so large that the compiler would stop inlining. */
#define WIRE_INLINE [[gnu::always_inline]] static inline

enum wire_type { WIRE_VARINT = 0, WIRE_FIXED64 = 1, WIRE_SIZED = 2, WIRE_FIXED32 = 5 };
enum { WIRE_TYPE_BITS = 3, WIRE_VARINT_BITS = 7, WIRE_VARINT_MORE = 0x80 };

enum wire_text_kind {
    WIRE_TEXT,    /* UTF-8 without NUL; the writer replaces what is not, for a reader to accept it */
    WIRE_NAME,    /* the same, but written unchanged, because another name must not result */
    WIRE_ADDRESS, /* printable ASCII without spaces */
};

/* ---- reading ---- */

/* Iterates over the fields of a message. The first error stays, and ends the iteration. */
struct wire_reader {
    struct bytes rest;
    int error;
    /* The current field. A wire_get function fails if it has another type. */
    uint32_t field;
    enum wire_type type;
    uint64_t number;
    struct bytes bytes; /* WIRE_SIZED: a view into the input */
};
#define WIRE_READER(name, input) struct wire_reader *const name = &(struct wire_reader){.rest = (input)}

/* 0 changes nothing. */
WIRE_INLINE void wire_fail(struct wire_reader *r, int error)
{
    r->error = r->error != 0 ? r->error : error;
}

/* Takes a number from the start of `rest`. False: it is malformed or cut off. */
bool wire__read_number(struct bytes *rest, enum wire_type type, uint64_t *out);
WIRE_INLINE bool wire_read_number(struct bytes *rest, enum wire_type type, uint64_t *out)
{
    /* Varints below 2^63 are nearly all of a scan's numbers. nanopb makes a call for each byte. */
    uint64_t number = 0;
    for (size_t i = 0; type == WIRE_VARINT && i < rest->size && i < 9; i++) {
        number |= (uint64_t)(rest->data[i] & (WIRE_VARINT_MORE - 1)) << i * WIRE_VARINT_BITS;
        if (rest->data[i] < WIRE_VARINT_MORE) {
            *out = number;
            *rest = bytes_of(rest->data + i + 1, rest->size - i - 1);
            return true;
        }
    }
    struct bytes copy = *rest; /* so that the caller's reader can stay in registers */
    uint64_t result = 0;
    bool good = wire__read_number(&copy, type, &result);
    *rest = copy;
    *out = result;
    return good;
}

WIRE_INLINE bool wire_next(struct wire_reader *r)
{
    if (r->error != 0 || r->rest.size == 0) {
        return false;
    }
    uint64_t tag = 0;
    bool good = wire_read_number(&r->rest, WIRE_VARINT, &tag) && tag <= UINT32_MAX;
    r->field = (uint32_t)tag >> WIRE_TYPE_BITS;
    r->type = (enum wire_type)(tag & ((1U << WIRE_TYPE_BITS) - 1));
    bool is_sized = r->type == WIRE_SIZED;
    good = good && r->field != 0 &&
           wire_read_number(&r->rest, is_sized ? WIRE_VARINT : r->type, &r->number) &&
           (!is_sized || r->number <= r->rest.size);
    if (!good) {
        r->error = ERR_PROTOCOL;
    } else if (is_sized) {
        r->bytes = bytes_of(r->rest.data, r->number);
        r->rest = bytes_of(r->rest.data + r->number, r->rest.size - r->number);
    }
    return good;
}

/* These return zero after a failure. */
WIRE_INLINE uint64_t wire_get_number(struct wire_reader *r, enum wire_type type, uint64_t max)
{
    wire_fail(r, r->type != type || r->number > max ? ERR_PROTOCOL : 0);
    return r->error == 0 ? r->number : 0;
}

WIRE_INLINE struct bytes wire_get_bytes(struct wire_reader *r, size_t size_max)
{
    if (r->type != WIRE_SIZED || r->bytes.size > size_max) {
        wire_fail(r, r->type != WIRE_SIZED ? ERR_PROTOCOL : ERR_TOO_LARGE);
        return BYTES_EMPTY;
    }
    return r->bytes;
}

double wire_get_double(struct wire_reader *r);
size_t wire_get_copy(struct wire_reader *r, uint8_t *out, size_t capacity); /* returns the size */
void wire_get_text(struct wire_reader *r, enum wire_text_kind kind, char *out, size_t capacity);

/* Makes each number of the current field, packed or not, the current value in turn. `rest` begins
 * as {}. */
bool wire_next_number(struct wire_reader *r, enum wire_type type, struct bytes *rest);

/* `out` gets the text and a NUL. ERR_TOO_LARGE, ERR_PROTOCOL. */
int wire_text_copy(struct bytes text, enum wire_text_kind kind, char *out,
                   size_t capacity) MUST_USE;
/* Unless the text is UTF-8 without NUL, replaces each byte that is NUL or not ASCII with '?'. */
void wire_text_clean(char *text, size_t size);

/* Takes an array of `count` elements, and gives it with a further, zeroed one. Its capacity follows
 * from `count`, so the array must come from this function. */
void *wire_array_add(void *items, uint32_t count, size_t element_bytes);

/* ---- writing ---- */

struct wire_writer {
    uint8_t *data; /* NULL: only count */
    size_t size;
};

/* Appends what the statements write to the writer `w`. They run twice. */
#define WIRE_APPEND(out, ...)                                                                      \
    do {                                                                                           \
        struct wire_writer *const w = &(struct wire_writer){};                                     \
        __VA_ARGS__                                                                                \
        size_t counted = w->size;                                                                  \
        *w = (struct wire_writer){.data = buf_reserve(out, counted)};                              \
        __VA_ARGS__                                                                                \
        ASSERT(w->size == counted);                                                                \
        (out)->size += counted;                                                                    \
    } while (0)

/* Writes a number without a tag. */
void wire__write_fixed(uint8_t *at, enum wire_type type, uint64_t number);
WIRE_INLINE void wire_write_number(struct wire_writer *w, enum wire_type type, uint64_t number)
{
    size_t size = type == WIRE_FIXED64   ? sizeof(uint64_t)
                  : type == WIRE_FIXED32 ? sizeof(uint32_t)
                                         : (size_t)(63 - __builtin_clzll(number | 1)) / WIRE_VARINT_BITS + 1;
    uint8_t *at = w->data != NULL ? w->data + w->size : NULL;
    w->size += size;
    if (at != NULL && type != WIRE_VARINT) {
        wire__write_fixed(at, type, number);
    } else if (at != NULL) {
        for (; number >= WIRE_VARINT_MORE; number >>= WIRE_VARINT_BITS) {
            *at++ = (uint8_t)number | WIRE_VARINT_MORE;
        }
        *at = (uint8_t)number;
    }
}

WIRE_INLINE void wire_put_number(struct wire_writer *w, uint32_t field, enum wire_type type,
                                   uint64_t number)
{
    wire_write_number(w, WIRE_VARINT, field << WIRE_TYPE_BITS | type);
    wire_write_number(w, type, number);
}

/* The caller writes the `size` bytes of the field next. */
WIRE_INLINE void wire_put_length(struct wire_writer *w, uint32_t field, size_t size)
{
    wire_write_number(w, WIRE_VARINT, field << WIRE_TYPE_BITS | WIRE_SIZED);
    wire_write_number(w, WIRE_VARINT, size);
}

WIRE_INLINE void wire_put_bytes(struct wire_writer *w, uint32_t field, struct bytes bytes)
{
    wire_put_length(w, field, bytes.size);
    if (w->data != NULL && bytes.size > 0) {
        memcpy(w->data + w->size, bytes.data, bytes.size);
    }
    w->size += bytes.size;
}

/* `name` is the struct's name, for which the generated file defines size_NAME and write_NAME. */
#define WIRE_PUT_MESSAGE(w, field, name, message)                                                  \
    do {                                                                                           \
        size_t nested = size_##name(message);                                                      \
        wire_put_length(w, field, nested);                                                         \
        (w)->size += (w)->data != NULL ? write_##name(message, (w)->data + (w)->size) : nested;    \
    } while (0)

void wire_put_double(struct wire_writer *w, uint32_t field, double number);
void wire_put_text(struct wire_writer *w, uint32_t field, enum wire_text_kind kind,
                   const char *text, size_t capacity);

/* Appends a field that holds what `encode` makes of `value`. It is encoded only once. */
void wire_append_encoded(struct buf *out, uint32_t field,
                         void (*encode)(const void *value, struct buf *out), const void *value);

#endif
