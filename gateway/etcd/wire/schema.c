/* Builds a decoded message within the limits of codec.h. */
#include "gateway/etcd/wire/schema.h"

#include <string.h>

/* Real messages grow less than ninefold; only a flood of empty submessages grows more. */
enum { DECODED_BYTES_BASE = 256 * 1024, DECODED_BYTES_PER_BYTE = 12 };

struct message_decoder message__decoder(struct message_arena *arena, size_t input_bytes)
{
    return (struct message_decoder){
        .arena = arena, .bytes_left = DECODED_BYTES_BASE + DECODED_BYTES_PER_BYTE * input_bytes};
}

bool message__enter(struct message_decoder *decoder)
{
    return ++decoder->depth <= MESSAGE_DEPTH_MAX ||
           message__fail(decoder, "the message is nested too deeply");
}

static void *allocate(struct message_decoder *decoder, size_t size)
{
    if (size > decoder->bytes_left) {
        decoder->why = "the message has too many elements";
        return NULL;
    }
    decoder->bytes_left -= size;
    return message_arena_alloc(decoder->arena, size);
}

bool message__reserve(struct message_decoder *decoder, const struct message_field *field,
                      void *message, size_t count)
{
    const void *old = NULL;
    size_t old_count = message__values(field, message, &old);
    size_t size = message__value_size(field);
    void *values = allocate(decoder, (old_count + count) * size);
    if (values == NULL) {
        return false;
    }
    if (old_count > 0) {
        memcpy(values, old, old_count * size);
    }
    *(void **)message__at(message, field->offset) = values;
    return true;
}

static void select_case(const struct message_type *type, const struct message_field *field,
                        void *message)
{
    uint32_t *selected = message__at(message, field->state_offset);
    for (size_t i = 0; *selected != 0 && i < type->field_count; i++) {
        const struct message_field *old = &type->fields[i];
        if (old->number == *selected) {
            memset(message__at(message, old->offset), 0,
                   old->kind == MESSAGE_MESSAGE ? sizeof(void *) : message__value_size(old));
        }
    }
    *selected = field->number;
}

void *message__add(struct message_decoder *decoder, const struct message_type *type,
                   const struct message_field *field, void *message)
{
    void *member = message__at(message, field->offset);
    if (field->label == MESSAGE_REPEATED) {
        size_t *count = message__at(message, field->state_offset);
        return message__at(*(void **)member, (*count)++ * message__value_size(field));
    }
    if (field->label == MESSAGE_ONEOF) {
        select_case(type, field, message);
    }
    if (field->kind != MESSAGE_MESSAGE) {
        return member;
    }
    void **submessage = member;
    if (*submessage == NULL) {
        *submessage = allocate(decoder, field->type->size);
    }
    return *submessage;
}

void message__set_number(const struct message_field *field, void *value, uint64_t number)
{
    if (field->kind == MESSAGE_BOOL) {
        *(bool *)value = number != 0;
    } else if (field->kind == MESSAGE_ENUM) {
        *(uint32_t *)value = (uint32_t)number;
    } else {
        *(uint64_t *)value = number;
    }
}
