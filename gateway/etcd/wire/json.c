/* The JSON form of codec.h, as etcd has it: bytes are base64, 64-bit numbers are strings, enums are
 * names, and default values are left out. Input may also have names in camel case, plain numbers,
 * nulls and unknown fields. */
#include "backup/formats/encoding.h"
#include "base/codec.h"
#include "base/flags/flags.h"
#include "base/min_max.h"
#include "base/text/utf8.h"
#include "gateway/etcd/wire/schema.h"

#include <inttypes.h>
#include <jansson.h>
#include <string.h>

enum {
    JSON_VALUES_MAX = 16 * 1024, /* the largest flat transaction has about 5,000 */
    JSON_VALUE_BYTES = 300,      /* the most that Jansson allocates for one */
    JSON_STRING_COPIES = 4,      /* Jansson's, the digits, their bytes, and the arena's */
};

struct text_size {
    size_t values;      /* at most one too few */
    size_t token_bytes; /* all but the white space between tokens */
};

static struct text_size measure(struct bytes text)
{
    struct text_size size = {0};
    bool is_quoted = false, is_escaped = false;
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i];
        size.values += c == ',' || c == '[' || c == '{';
        size.token_bytes += is_quoted || (c != ' ' && c != '\t' && c != '\r' && c != '\n');
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
    }
    return size;
}

size_t message_json_cost(struct bytes text)
{
    struct text_size size = measure(text);
    return JSON_STRING_COPIES * size.token_bytes +
           JSON_VALUE_BYTES * (min_of(size.values, JSON_VALUES_MAX) + 1);
}

/* NOLINTBEGIN(misc-no-recursion): MESSAGE_DEPTH_MAX bounds requests, and replies mirror them. */

/* ---- decoding ---- */

static struct bytes text_of(const json_t *json)
{
    return bytes_of(json_string_value(json), json_string_length(json));
}

static bool read_integer(const json_t *json, bool is_signed, uint64_t *out)
{
    const char *text = json_string_value(json);
    if (text == NULL) {
        *out = (uint64_t)json_integer_value(json);
        return json_is_integer(json) && (is_signed || *out <= INT64_MAX);
    }
    bool is_negative = is_signed && text[0] == '-';
    const char *digits = text + is_negative;
    if (strlen(text) != json_string_length(json) || (digits[0] == '0' && digits[1] != '\0') ||
        parse_uint(digits, out) != 0 || (is_signed && *out > (uint64_t)INT64_MAX + is_negative)) {
        return false;
    }
    *out = is_negative ? -*out : *out;
    return true;
}

static bool read_enum(const json_t *json, const char *const *names, uint64_t *out)
{
    for (*out = 0; names[*out] != NULL; ++*out) {
        if (bytes_equal(text_of(json), bytes_of_string(names[*out]))) {
            return true;
        }
    }
    json_int_t number = json_integer_value(json);
    *out = (uint64_t)number;
    return json_is_integer(json) && number >= INT32_MIN && number <= INT32_MAX;
}

/* base64(1) breaks its output into lines, which etcd accepts. */
static bool read_base64(struct bytes text, struct buf *out)
{
    struct buf digits = {0};
    uint8_t *to = buf_reserve(&digits, text.size + 1);
    for (size_t i = 0; i < text.size; i++) {
        to[digits.size] = text.data[i];
        digits.size += text.data[i] != '\r' && text.data[i] != '\n';
    }
    int error = encoding_decode(ENCODING_BASE64, buf_view(&digits), out);
    buf_deinit(&digits);
    return error == 0;
}

static bool read_bytes(const json_t *json, struct message_arena *arena, struct bytes *out)
{
    struct buf bytes = {0};
    bool ok = json_is_string(json) ? read_base64(text_of(json), &bytes) : json_is_array(json);
    for (size_t i = 0; ok && i < json_array_size(json); i++) {
        const json_t *byte = json_array_get(json, i);
        ok = json_is_integer(byte) && (uint64_t)json_integer_value(byte) <= UINT8_MAX;
        put_u8(&bytes, (uint8_t)json_integer_value(byte));
    }
    *out = message_arena_copy(arena, buf_view(&bytes));
    buf_deinit(&bytes);
    return ok;
}

static bool refuse(struct message_decoder *decoder, const char *name, const char *expected)
{
    static _Thread_local char why[128];
    snprintf(why, sizeof(why), "invalid %s: expected %s", name, expected);
    return message__fail(decoder, why);
}

static bool decode(struct message_decoder *decoder, const struct message_type *type,
                   const json_t *json, void *message);

static bool decode_value(struct message_decoder *decoder, const struct message_field *field,
                         const json_t *json, void *value)
{
    uint64_t number = json_is_true(json);
    const char *expected = NULL;
    switch (field->kind) {
    case MESSAGE_BOOL:
        expected = json_is_boolean(json) ? NULL : "true or false";
        break;
    case MESSAGE_ENUM:
        expected = read_enum(json, field->values, &number) ? NULL : "a name or number of its enum";
        break;
    case MESSAGE_INT64:
    case MESSAGE_UINT64:
        expected =
            read_integer(json, field->kind == MESSAGE_INT64, &number) ? NULL : "a 64-bit integer";
        break;
    case MESSAGE_BYTES:
        return read_bytes(json, decoder->arena, value) ||
               refuse(decoder, field->name, "base64 with padding");
    case MESSAGE_STRING:
        *(struct bytes *)value = message_arena_copy(decoder->arena, text_of(json));
        return json_is_string(json) || refuse(decoder, field->name, "a string");
    case MESSAGE_MESSAGE:
        return json_is_object(json) ? decode(decoder, field->type, json, value)
                                    : refuse(decoder, field->name, "an object");
    }
    message__set_number(field, value, number);
    return expected == NULL || refuse(decoder, field->name, expected);
}

static bool decode_field(struct message_decoder *decoder, const struct message_type *type,
                         const struct message_field *field, const json_t *json, void *message)
{
    bool is_repeated = field->label == MESSAGE_REPEATED;
    if (is_repeated && !json_is_array(json)) {
        return refuse(decoder, field->name, "an array");
    }
    size_t count = is_repeated ? json_array_size(json) : 1;
    bool ok = !is_repeated || message__reserve(decoder, field, message, count);
    for (size_t i = 0; ok && i < count; i++) {
        void *value = message__add(decoder, type, field, message);
        ok = value != NULL &&
             decode_value(decoder, field, is_repeated ? json_array_get(json, i) : json, value);
    }
    return ok;
}

static bool decode(struct message_decoder *decoder, const struct message_type *type,
                   const json_t *json, void *message)
{
    bool ok = message__enter(decoder);
    for (size_t i = 0; ok && i < type->field_count; i++) {
        const struct message_field *field = &type->fields[i];
        const json_t *member = json_object_get(json, field->camel_name);
        member = member != NULL ? member : json_object_get(json, field->name);
        ok = member == NULL || json_is_null(member) ||
             decode_field(decoder, type, field, member, message);
    }
    decoder->depth--;
    return ok;
}

static bool decode_text(struct message_decoder *decoder, const struct message_type *type,
                        struct bytes text, void *message)
{
    struct text_size size = measure(text);
    if (size.token_bytes == 0 || size.values > JSON_VALUES_MAX) {
        return size.token_bytes == 0 || message__fail(decoder, "the message has too many elements");
    }
    json_t *json = json_loadb((const char *)text.data, text.size,
                              JSON_DECODE_ANY | JSON_DISABLE_EOF_CHECK | JSON_ALLOW_NUL, NULL);
    bool ok = json_is_object(json) || json_is_null(json)
                  ? decode(decoder, type, json, message)
                  : refuse(decoder, "request", "a JSON object");
    json_decref(json);
    return ok;
}

void *message_decode_json(const struct message_type *type, struct bytes bytes,
                          struct message_arena *arena, const char **why)
{
    struct message_decoder decoder = message__decoder(arena, bytes.size);
    void *message = message_arena_alloc(arena, type->size);
    if (!decode_text(&decoder, type, bytes, message)) {
        *why = decoder.why;
        return NULL;
    }
    return message;
}

/* ---- encoding, without a tree, which would be several times the size of a long list ---- */

static void write_text(struct buf *out, const char *text)
{
    buf_append(out, text, strlen(text));
}

static void write_string(struct buf *out, struct bytes text)
{
    bool is_utf8 = utf8_is_valid(text);
    put_u8(out, '"');
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i];
        if (c < ' ' || (c >= 0x80 && !is_utf8)) {
            buf_printf(out, "\\u%04x", c < ' ' ? c : 0xfffd);
        } else {
            write_text(out, c == '"' || c == '\\' ? "\\" : "");
            put_u8(out, c);
        }
    }
    put_u8(out, '"');
}

static void write_enum(struct buf *out, const char *const *names, int32_t number)
{
    for (int32_t i = 0; names[i] != NULL; i++) {
        if (i == number) {
            buf_printf(out, "\"%s\"", names[i]);
            return;
        }
    }
    buf_printf(out, "%" PRId32, number);
}

static void write_value(struct buf *out, const struct message_field *field, const void *value)
{
    switch (field->kind) {
    case MESSAGE_BOOL:
        write_text(out, *(const bool *)value ? "true" : "false");
        break;
    case MESSAGE_ENUM:
        write_enum(out, field->values, *(const int32_t *)value);
        break;
    case MESSAGE_INT64:
        buf_printf(out, "\"%" PRId64 "\"", *(const int64_t *)value);
        break;
    case MESSAGE_UINT64:
        buf_printf(out, "\"%" PRIu64 "\"", *(const uint64_t *)value);
        break;
    case MESSAGE_BYTES:
        put_u8(out, '"');
        encoding_encode(ENCODING_BASE64, *(const struct bytes *)value, out);
        put_u8(out, '"');
        break;
    case MESSAGE_STRING:
        write_string(out, *(const struct bytes *)value);
        break;
    case MESSAGE_MESSAGE:
        message_encode_json(field->type, value, out);
        break;
    }
}

void message_encode_json(const struct message_type *type, const void *message, struct buf *out)
{
    put_u8(out, '{');
    size_t start = out->size;
    for (size_t i = 0; i < type->field_count; i++) {
        const struct message_field *field = &type->fields[i];
        const void *values = NULL;
        size_t count = message__values(field, message, &values);
        if (count == 0) {
            continue;
        }
        write_text(out, out->size > start ? ",\"" : "\"");
        write_text(out, field->name);
        write_text(out, field->label == MESSAGE_REPEATED ? "\":[" : "\":");
        for (size_t k = 0; k < count; k++) {
            write_text(out, k > 0 ? "," : "");
            write_value(out, field, message__at(values, k * message__value_size(field)));
        }
        write_text(out, field->label == MESSAGE_REPEATED ? "]" : "");
    }
    put_u8(out, '}');
}

/* NOLINTEND(misc-no-recursion) */
