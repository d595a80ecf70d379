/* Commands on single bits and on integers within a string. Bit 0 is the first byte's highest. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/strings/value.h"

#define STRING_BITS_MAX  ((int64_t)STRING_BYTES_MAX * 8)
#define ERROR_BIT_OFFSET "ERR bit offset is not an integer or out of range"

enum { FIELD_BYTES_MAX = 9 }; /* 64 bits that are not aligned */

struct bit_field {
    uint64_t offset;
    unsigned width;
    bool is_signed;
};

enum field_action { FIELD_GET, FIELD_SET, FIELD_INCRBY };
enum field_overflow { OVERFLOW_WRAP, OVERFLOW_SATURATE, OVERFLOW_FAIL };

struct field_operation {
    enum field_action action;
    enum field_overflow overflow;
    struct bit_field field;
    int64_t operand;
};

struct field_plan {
    struct field_operation *operations;
    size_t count;
    size_t written_end; /* the length that the string needs; 0: it only reads */
};

static size_t field_end(struct bit_field field)
{
    return (field.offset + field.width + 7) / 8;
}

/* Truncates to the field's width, and extends the sign. */
static int64_t field_wrap(struct bit_field field, uint64_t bits)
{
    uint64_t mask = UINT64_MAX >> (64 - field.width);
    bool negative = field.is_signed && (bits & mask) > mask / 2;
    return (int64_t)(negative ? bits | ~mask : bits & mask);
}

static int64_t field_read(struct tx *tx, struct object *string, struct bit_field field)
{
    uint8_t bytes[FIELD_BYTES_MAX];
    string_read(tx, string, field.offset / 8, field_end(field) - field.offset / 8, bytes);
    uint64_t bits = 0;
    for (size_t i = 0, at = field.offset % 8; i < field.width; i++, at++) {
        bits = bits << 1 | ((bytes[at / 8] & 0x80U >> at % 8) != 0);
    }
    return field_wrap(field, bits);
}

/* Inverts the bits that are set in `difference`. Without any, the key stays unchanged for WATCH. */
static void field_toggle(struct tx *tx, struct object *string, struct bit_field field,
                         uint64_t difference)
{
    if (difference == 0) {
        return;
    }
    uint8_t bytes[FIELD_BYTES_MAX];
    size_t size = field_end(field) - field.offset / 8;
    string_read(tx, string, field.offset / 8, size, bytes);
    for (size_t i = field.width; i-- > 0; difference >>= 1) {
        size_t at = field.offset % 8 + i;
        bytes[at / 8] ^= (uint8_t)((difference & 1) << (7 - at % 8));
    }
    string_write(tx, string, field.offset / 8, bytes_of(bytes, size));
}

/* Returns whether it has grown. */
static bool extend(struct tx *tx, struct object *string, size_t length)
{
    bool grows = length > string_length(tx, string);
    if (grows) {
        string_write(tx, string, length, BYTES_EMPTY);
    }
    return grows;
}

static bool parse_bit(struct call *call, struct bit_field *field)
{
    int64_t offset = 0;
    bool valid = call_integer_between(call, 2, 0, STRING_BITS_MAX - 1, ERROR_BIT_OFFSET, &offset);
    *field = (struct bit_field){.offset = (uint64_t)offset, .width = 1};
    return valid;
}

static void run_getbit(struct call *call)
{
    struct bit_field field;
    struct object *string = parse_bit(call, &field) ? call_object(call, 1, OBJECT_STRING) : NULL;
    if (string != NULL) {
        reply_integer(call->reply, field_read(call->tx, string, field));
    }
}

static void run_setbit(struct call *call)
{
    struct bit_field field;
    int64_t bit = 0;
    if (!parse_bit(call, &field) ||
        !call_integer_between(call, 3, 0, 1, "ERR bit is not an integer or out of range", &bit)) {
        return;
    }
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string != NULL) {
        int64_t old = field_read(call->tx, string, field);
        bool grows = extend(call->tx, string, field_end(field));
        field_toggle(call->tx, string, field, old != bit);
        if (grows || old != bit) {
            notify(string, NOTIFY_STRING, "setbit");
        }
        reply_integer(call->reply, old);
    }
}

static bool skip_character(struct bytes *text, uint8_t character)
{
    if (text->size == 0 || text->data[0] != character) {
        return false;
    }
    *text = bytes_of(text->data + 1, text->size - 1);
    return true;
}

/* These parsers return an error, or NULL. */
static const char *parse_field(struct bytes type, struct bytes position, struct bit_field *field)
{
    bool is_signed = skip_character(&type, 'i');
    int64_t width = 0;
    if ((!is_signed && !skip_character(&type, 'u')) || !text_to_integer(type, &width) ||
        width < 1 || width > (is_signed ? 64 : 63)) {
        return "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not "
               "supported but i64 is.";
    }
    int64_t unit = skip_character(&position, '#') ? width : 1;
    int64_t index = 0;
    if (!text_to_integer(position, &index) || index < 0 || index > (STRING_BITS_MAX - 1) / unit) {
        return ERROR_BIT_OFFSET;
    }
    *field = (struct bit_field){(uint64_t)(index * unit), (unsigned)width, is_signed};
    return NULL;
}

static const char *parse_overflow(struct bytes word, enum field_overflow *overflow)
{
    if (argument_is(word, "wrap")) {
        *overflow = OVERFLOW_WRAP;
    } else if (argument_is(word, "sat")) {
        *overflow = OVERFLOW_SATURATE;
    } else if (argument_is(word, "fail")) {
        *overflow = OVERFLOW_FAIL;
    } else {
        return "ERR Invalid OVERFLOW type specified";
    }
    return NULL;
}

static const char *parse_operation(const struct bytes *words, size_t count,
                                   struct field_operation *operation)
{
    if (count >= 3 && argument_is(words[0], "get")) {
        operation->action = FIELD_GET;
    } else if (count >= 4 && argument_is(words[0], "set")) {
        operation->action = FIELD_SET;
    } else if (count >= 4 && argument_is(words[0], "incrby")) {
        operation->action = FIELD_INCRBY;
    } else {
        return ERROR_SYNTAX;
    }
    const char *error = parse_field(words[1], words[2], &operation->field);
    if (error != NULL || operation->action == FIELD_GET) {
        return error;
    }
    if (field_end(operation->field) > STRING_BYTES_MAX) {
        return ERROR_BIT_OFFSET;
    }
    return text_to_integer(words[3], &operation->operand) ? NULL : ERROR_NOT_INTEGER;
}

static const char *parse_plan(struct call *call, struct field_plan *plan)
{
    struct field_operation operation = {.overflow = OVERFLOW_WRAP};
    const char *error = NULL;
    plan->operations = tx_scratch(call->tx, call->argc / 3, sizeof(operation));
    for (size_t i = 2; i < call->argc && error == NULL;) {
        fiber_work(FIBER_ITEM_WORK);
        if (i + 1 < call->argc && argument_is(call->argv[i], "overflow")) {
            error = parse_overflow(call->argv[i + 1], &operation.overflow);
            i += 2;
            continue;
        }
        error = parse_operation(call->argv + i, call->argc - i, &operation);
        if (error != NULL) {
            break;
        }
        plan->operations[plan->count++] = operation;
        if (operation.action != FIELD_GET && field_end(operation.field) > plan->written_end) {
            plan->written_end = field_end(operation.field);
        }
        i += operation.action == FIELD_GET ? 3 : 4;
    }
    return error;
}

/* False: the result does not fit, and the operation must fail. */
static bool compute(const struct field_operation *operation, int64_t old, int64_t *result)
{
    struct bit_field field = operation->field;
    int64_t base = operation->action == FIELD_INCRBY ? old : 0;
    int64_t sum = 0;
    bool overflows = __builtin_add_overflow(base, operation->operand, &sum);
    *result = field_wrap(field, (uint64_t)sum);
    overflows |= *result != sum;
    if (overflows && operation->overflow == OVERFLOW_SATURATE) {
        int64_t max = (int64_t)(UINT64_MAX >> (64 - field.width) >> (field.is_signed ? 1 : 0));
        int64_t min = field.is_signed ? -max - 1 : 0;
        /* For an unsigned field, SET reads a negative operand as a large unsigned number. */
        bool too_large =
            operation->operand > 0 || (operation->action == FIELD_SET && !field.is_signed);
        *result = too_large ? max : min;
    }
    return !overflows || operation->overflow != OVERFLOW_FAIL;
}

static void run_bitfield(struct call *call)
{
    struct field_plan plan = {0};
    const char *error = parse_plan(call, &plan);
    if (error == NULL && plan.written_end > 0 && (call->command->flags & COMMAND_WRITE) == 0) {
        error = "ERR BITFIELD_RO only supports the GET subcommand";
    }
    if (error != NULL) {
        reply_error(call->reply, "%s", error);
        return;
    }
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string == NULL) {
        return;
    }
    if (plan.written_end > 0 && string->type == OBJECT_NONE) {
        object_reset(string, OBJECT_STRING);
        notify_created(string); /* even if every operation fails */
    } else if ((call->command->flags & COMMAND_WRITE) != 0) {
        notify_if_missing(string);
    }
    bool grows = extend(call->tx, string, plan.written_end);
    bool changed = false;
    reply_array(call->reply, plan.count);
    for (size_t i = 0; i < plan.count; i++) {
        const struct field_operation *operation = &plan.operations[i];
        int64_t old = field_read(call->tx, string, operation->field);
        int64_t result = old;
        if (operation->action != FIELD_GET && !compute(operation, old, &result)) {
            reply_null(call->reply);
            continue;
        }
        field_toggle(call->tx, string, operation->field, (uint64_t)old ^ (uint64_t)result);
        reply_integer(call->reply, operation->action == FIELD_INCRBY ? result : old);
        changed |= operation->action != FIELD_GET && (grows || result != old);
    }
    if (changed) {
        notify(string, NOTIFY_STRING, "setbit");
    }
}

const struct command bitfield_commands[] = {
    {"bitfield", run_bitfield, -2, COMMAND_WRITE, .keys = {1, 1, 1, 0},
     .difference = "A field that is written must end within 512 MiB, not just start there. With "
                   "`SAT`, setting a signed field to -2^63 stores its minimum, not its maximum."},
    {"bitfield_ro", run_bitfield, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"getbit", run_getbit, 3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"setbit", run_setbit, 4, COMMAND_WRITE, .keys = {1, 1, 1, 0}},
    {0},
};
