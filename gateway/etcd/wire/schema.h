/* The tables that generate.py writes, and what the protobuf and JSON codecs share. */
#ifndef GATEWAY_ETCD_WIRE_SCHEMA_H
#define GATEWAY_ETCD_WIRE_SCHEMA_H

#include "gateway/etcd/wire/codec.h"

enum message_kind {
    MESSAGE_BOOL,
    MESSAGE_ENUM,
    MESSAGE_INT64,
    MESSAGE_UINT64,
    MESSAGE_BYTES, /* from here on, values have a length on the wire */
    MESSAGE_STRING,
    MESSAGE_MESSAGE,
};

enum message_label { MESSAGE_SINGLE, MESSAGE_REPEATED, MESSAGE_ONEOF };

struct message_field {
    const char *name, *camel_name;
    const struct message_type *type; /* of a submessage */
    const char *const *values;       /* of an enum: the names of 0, 1 and so on, then NULL */
    uint32_t number;
    uint16_t offset;
    uint16_t state_offset; /* of the array's count or the oneof's case */
    enum message_kind kind;
    enum message_label label;
};

struct message_type {
    const struct message_field *fields; /* by rising number */
    size_t field_count;
    size_t size;
};

static inline void *message__at(const void *message, size_t offset)
{
    return (char *)message + offset;
}

/* The size of one value. That of a submessage is its struct, not the pointer to it. */
static inline size_t message__value_size(const struct message_field *field)
{
    static const uint8_t sizes[] = {
        [MESSAGE_BOOL] = sizeof(bool),          [MESSAGE_ENUM] = sizeof(int32_t),
        [MESSAGE_INT64] = sizeof(int64_t),      [MESSAGE_UINT64] = sizeof(uint64_t),
        [MESSAGE_BYTES] = sizeof(struct bytes), [MESSAGE_STRING] = sizeof(struct bytes),
    };
    return field->kind == MESSAGE_MESSAGE ? field->type->size : sizes[field->kind];
}

/* ---- encoding ---- */

static inline uint64_t message__number(const struct message_field *field, const void *value)
{
    if (field->kind == MESSAGE_BOOL) {
        return *(const bool *)value;
    }
    return field->kind == MESSAGE_ENUM ? (uint64_t) * (const int32_t *)value
                                       : *(const uint64_t *)value;
}

/* Returns how many values the field has at *values. A default value counts only in a oneof. */
static inline size_t message__values(const struct message_field *field, const void *message,
                                     const void **values)
{
    const void *member = message__at(message, field->offset);
    const void *state = message__at(message, field->state_offset);
    if (field->label == MESSAGE_REPEATED || field->kind == MESSAGE_MESSAGE) {
        *values = *(void *const *)member;
        return field->label == MESSAGE_REPEATED ? *(const size_t *)state : *values != NULL;
    }
    *values = member;
    if (field->label == MESSAGE_ONEOF) {
        return *(const uint32_t *)state == field->number;
    }
    return field->kind >= MESSAGE_BYTES ? ((const struct bytes *)member)->size > 0
                                        : message__number(field, member) != 0;
}

/* ---- decoding; a function that fails sets `why` ---- */

struct message_decoder {
    struct message_arena *arena;
    size_t bytes_left;
    unsigned depth;
    const char *why;
};

static inline bool message__fail(struct message_decoder *decoder, const char *why)
{
    decoder->why = why;
    return false;
}

struct message_decoder message__decoder(struct message_arena *arena, size_t input_bytes);
/* Counts one more level. The caller lowers `depth` again. */
bool message__enter(struct message_decoder *decoder);
/* Allows `count` further message__add calls for a repeated field. */
bool message__reserve(struct message_decoder *decoder, const struct message_field *field,
                      void *message, size_t count);
/* Returns the memory for the field's next value, or NULL. It clears the rest of a oneof. */
void *message__add(struct message_decoder *decoder, const struct message_type *type,
                   const struct message_field *field, void *message);
void message__set_number(const struct message_field *field, void *value, uint64_t number);

#endif
