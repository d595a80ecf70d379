/* The protobuf form of codec.h. Unknown fields are skipped. */
#include "base/codec.h"
#include "gateway/etcd/wire/schema.h"
#include "proto/etcd/protobuf_item.h"

#include <string.h>

/* NOLINTBEGIN(misc-no-recursion): MESSAGE_DEPTH_MAX bounds requests, and replies mirror them. */

/* ---- decoding ---- */

static const char MALFORMED[] = "the message is not valid protobuf";

static const struct message_field *find_field(const struct message_type *type, uint32_t number)
{
    for (size_t i = number < type->field_count ? number : type->field_count; i-- > 0;) {
        if (type->fields[i].number <= number) {
            return type->fields[i].number == number ? &type->fields[i] : NULL;
        }
    }
    return NULL;
}

static bool is_packed(const struct message_field *field)
{
    return field->label == MESSAGE_REPEATED && field->kind < MESSAGE_BYTES;
}

/* An upper bound of the field's values in `item` and the rest of its message. */
static size_t count_values(const struct message_field *field, struct protobuf_item item,
                           struct bytes rest)
{
    size_t count = 0;
    do {
        if (item.field_number == field->number) {
            count += is_packed(field) && item.wire_type == PROTOBUF_STRING ? item.bytes.size : 1;
        }
    } while (rest.size > 0 && protobuf_read_item(&rest, &item));
    return count;
}

static bool decode(struct message_decoder *decoder, const struct message_type *type,
                   struct bytes bytes, void *message);

static bool decode_item(struct message_decoder *decoder, const struct message_type *type,
                        const struct message_field *field, const struct protobuf_item *item,
                        void *message)
{
    if (is_packed(field) && item->wire_type == PROTOBUF_STRING) {
        struct bytes in = item->bytes;
        for (uint64_t number = 0; in.size > 0;) {
            if (!protobuf_read_varint(&in, &number)) {
                return message__fail(decoder, MALFORMED);
            }
            message__set_number(field, message__add(decoder, type, field, message), number);
        }
        return true;
    }
    if (item->wire_type != (field->kind < MESSAGE_BYTES ? PROTOBUF_VARINT : PROTOBUF_STRING)) {
        return message__fail(decoder, "a field has the wrong wire type");
    }
    void *value = message__add(decoder, type, field, message);
    if (field->kind == MESSAGE_MESSAGE) {
        return value != NULL && decode(decoder, field->type, item->bytes, value);
    }
    if (field->kind < MESSAGE_BYTES) {
        message__set_number(field, value, item->number);
    } else {
        *(struct bytes *)value = item->bytes;
    }
    return true;
}

static bool decode(struct message_decoder *decoder, const struct message_type *type,
                   struct bytes bytes, void *message)
{
    struct bytes in = bytes;
    uint64_t reserved = 0; /* a bit for each field */
    bool ok = message__enter(decoder);
    while (ok && in.size > 0) {
        struct protobuf_item item;
        if (!protobuf_read_item(&in, &item)) {
            return message__fail(decoder, MALFORMED);
        }
        const struct message_field *field = find_field(type, item.field_number);
        if (field == NULL) {
            continue;
        }
        uint64_t bit = UINT64_C(1) << (field - type->fields);
        if (field->label == MESSAGE_REPEATED && (reserved & bit) == 0) {
            reserved |= bit;
            ok = message__reserve(decoder, field, message, count_values(field, item, in));
        }
        ok = ok && decode_item(decoder, type, field, &item, message);
    }
    decoder->depth--;
    return ok;
}

void *message_decode(const struct message_type *type, struct bytes bytes,
                     struct message_arena *arena, const char **why)
{
    struct message_decoder decoder = message__decoder(arena, bytes.size);
    void *message = message_arena_alloc(arena, type->size);
    if (!decode(&decoder, type, bytes, message)) {
        *why = decoder.why;
        return NULL;
    }
    return message;
}

/* ---- encoding ----
 *
 * It runs backwards, so a submessage's length is known when it is needed. Each function writes before
 * the last `size` bytes up to `end`, and returns the new size. Without `end`, it only measures. */

static inline size_t prepend_varint(uint8_t *end, size_t size, uint64_t number)
{
    size += (size_t)(70 - __builtin_clzll(number | 1)) / 7;
    if (end != NULL) {
        put_varint_at(end - size, number);
    }
    return size;
}

static inline size_t prepend_tag(uint8_t *end, size_t size, const struct message_field *field,
                                 unsigned wire_type)
{
    return prepend_varint(end, size, field->number << 3 | wire_type);
}

static size_t prepend_message(uint8_t *end, size_t size, const struct message_type *type,
                              const void *message);

static inline size_t prepend_value(uint8_t *end, size_t size, const struct message_field *field,
                                   const void *value)
{
    if (field->kind < MESSAGE_BYTES) {
        size = prepend_varint(end, size, message__number(field, value));
        return is_packed(field) ? size : prepend_tag(end, size, field, PROTOBUF_VARINT);
    }
    size_t after = size;
    if (field->kind == MESSAGE_MESSAGE) {
        size = prepend_message(end, size, field->type, value);
    } else {
        const struct bytes *bytes = value;
        size += bytes->size;
        if (end != NULL && bytes->size > 0) {
            memcpy(end - size, bytes->data, bytes->size);
        }
    }
    return prepend_tag(end, prepend_varint(end, size, size - after), field, PROTOBUF_STRING);
}

static size_t prepend_message(uint8_t *end, size_t size, const struct message_type *type,
                              const void *message)
{
    for (size_t i = type->field_count; i-- > 0;) {
        const struct message_field *field = &type->fields[i];
        const void *values = NULL;
        size_t after = size;
        for (size_t k = message__values(field, message, &values); k-- > 0;) {
            size = prepend_value(end, size, field,
                                 message__at(values, k * message__value_size(field)));
        }
        if (is_packed(field) && size > after) {
            size =
                prepend_tag(end, prepend_varint(end, size, size - after), field, PROTOBUF_STRING);
        }
    }
    return size;
}

/* NOLINTEND(misc-no-recursion) */

void message_encode(const struct message_type *type, const void *message, struct buf *out)
{
    size_t size = prepend_message(NULL, 0, type, message);
    if (size > 0) {
        prepend_message(buf_reserve(out, size) + size, 0, type, message);
        out->size += size;
    }
}
