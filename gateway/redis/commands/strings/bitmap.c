/* Commands that count, search and combine ranges of bits. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/strings/value.h"

#include <string.h>

struct bit_bounds {
    int64_t start;
    int64_t stop;
    bool in_bits; /* otherwise in bytes */
};

enum bit_operator { BIT_AND, BIT_OR, BIT_XOR, BIT_NOT };

static bool parse_unit(struct call *call, size_t index, struct bit_bounds *bounds)
{
    bounds->in_bits = index < call->argc && argument_is(call->argv[index], "bit");
    if (index < call->argc && !bounds->in_bits && !argument_is(call->argv[index], "byte")) {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    return true;
}

static struct rank_range bits_within(struct bit_bounds bounds, uint64_t length)
{
    uint64_t unit = bounds.in_bits ? 1 : 8;
    struct rank_range range = string_range_of(bounds.start, bounds.stop, length * 8 / unit);
    return (struct rank_range){range.first * unit, range.count * unit};
}

static struct string_reader read_bits(struct tx *tx, struct object *string, struct rank_range bits)
{
    size_t first = bits.first / 8;
    return string_reader_of(tx, string, first, (bits.first + bits.count + 7) / 8 - first);
}

/* Whether all bytes of a part equal `byte`. It is much faster than a loop. */
static bool is_filled_with(struct bytes part, uint8_t byte)
{
    return part.data[0] == byte && memcmp(part.data, part.data + 1, part.size - 1) == 0;
}

static int64_t count_ones(struct bytes part)
{
    int64_t count = 0;
    size_t at = 0;
    for (uint64_t word = 0; at + sizeof(word) <= part.size; at += sizeof(word)) {
        memcpy(&word, part.data + at, sizeof(word));
        count += __builtin_popcountll(word);
    }
    for (; at < part.size; at++) {
        count += __builtin_popcount(part.data[at]);
    }
    return count;
}

static int64_t count_range(struct tx *tx, struct object *string, struct rank_range bits)
{
    struct string_reader reader = read_bits(tx, string, bits);
    uint64_t end = bits.first + bits.count;
    int64_t count = 0;
    for (struct bytes part; string_reader_next(&reader, &part);) {
        count += is_filled_with(part, 0) ? 0 : count_ones(part);
        /* The first and the last byte may have bits outside the range. */
        if (reader.offset - part.size == bits.first / 8) {
            count -= __builtin_popcount(part.data[0] & ~(0xffU >> bits.first % 8));
        }
        if (reader.offset * 8 > end) {
            count -= __builtin_popcount(part.data[part.size - 1] & 0xffU >> end % 8);
        }
    }
    return count;
}

static void run_bitcount(struct call *call)
{
    struct object *string = call_object(call, 1, OBJECT_STRING);
    struct bit_bounds bounds = {.stop = -1};
    if (string == NULL) {
        return;
    }
    if (string->type == OBJECT_NONE) {
        reply_integer(call->reply, 0);
        return;
    }
    if (call->argc == 3 || call->argc > 5) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    if (call->argc > 2 &&
        (!call_integer(call, 2, &bounds.start) || !call_integer(call, 3, &bounds.stop))) {
        return;
    }
    if (bounds.stop < bounds.start && bounds.start < 0) {
        reply_integer(call->reply, 0);
    } else if (parse_unit(call, 4, &bounds)) {
        struct rank_range bits = bits_within(bounds, string_length(call->tx, string));
        reply_integer(call->reply, count_range(call->tx, string, bits));
    }
}

/* Returns -1 if the range has no such bit. */
static int64_t find_bit(struct tx *tx, struct object *string, struct rank_range bits, bool bit)
{
    struct string_reader reader = read_bits(tx, string, bits);
    uint8_t unwanted = bit ? 0 : 0xff;
    for (struct bytes part; string_reader_next(&reader, &part);) {
        if (is_filled_with(part, unwanted)) {
            continue;
        }
        uint64_t position = (reader.offset - part.size) * 8;
        for (size_t i = 0; i < part.size; i++, position += 8) {
            unsigned mask = position < bits.first ? 0xffU >> bits.first % 8 : 0xffU;
            uint32_t found = (uint32_t)(part.data[i] ^ unwanted) & mask;
            if (found != 0) {
                position += (uint64_t)__builtin_clz(found << 24);
                return position < bits.first + bits.count ? (int64_t)position : -1;
            }
        }
    }
    return -1;
}

static void run_bitpos(struct call *call)
{
    int64_t bit = 0;
    if (!call_integer(call, 2, &bit)) {
        return;
    }
    if (bit != 0 && bit != 1) {
        reply_error(call->reply, "ERR The bit argument must be 1 or 0.");
        return;
    }
    struct object *string = call_object(call, 1, OBJECT_STRING);
    if (string == NULL) {
        return;
    }
    if (string->type == OBJECT_NONE) {
        reply_integer(call->reply, bit == 1 ? -1 : 0);
        return;
    }
    if (call->argc > 6) {
        reply_error(call->reply, ERROR_SYNTAX);
        return;
    }
    struct bit_bounds bounds = {.stop = -1};
    bool has_stop = call->argc > 4;
    if ((call->argc > 3 && !call_integer(call, 3, &bounds.start)) ||
        !parse_unit(call, 5, &bounds) || (has_stop && !call_integer(call, 4, &bounds.stop))) {
        return;
    }
    struct rank_range bits = bits_within(bounds, string_length(call->tx, string));
    if (!has_stop && bits.count > 0) {
        bits.count++; /* an open range includes the zeros after the string */
    }
    reply_integer(call->reply, find_bit(call->tx, string, bits, bit == 1));
}

static void combine(enum bit_operator operation, uint8_t *restrict result, struct bytes part)
{
    switch (operation) {
    case BIT_AND:
        for (size_t i = 0; i < part.size; i++) {
            result[i] &= part.data[i];
        }
        break;
    case BIT_OR:
        for (size_t i = 0; i < part.size; i++) {
            result[i] |= part.data[i];
        }
        break;
    case BIT_XOR:
    case BIT_NOT: /* its result starts as all ones */
        for (size_t i = 0; i < part.size; i++) {
            result[i] ^= part.data[i];
        }
        break;
    }
}

static bool parse_operator(struct call *call, enum bit_operator *operation)
{
    static const char *const names[] = {
        [BIT_AND] = "and", [BIT_OR] = "or", [BIT_XOR] = "xor", [BIT_NOT] = "not"};
    size_t index = 0;
    while (index <= BIT_NOT && !argument_is(call->argv[1], names[index])) {
        index++;
    }
    if (index > BIT_NOT) {
        reply_error(call->reply, ERROR_SYNTAX);
        return false;
    }
    if (index == BIT_NOT && call->argc != 4) {
        reply_error(call->reply, "ERR BITOP NOT must be called with a single source key.");
        return false;
    }
    *operation = (enum bit_operator)index;
    return true;
}

static void run_bitop(struct call *call)
{
    enum bit_operator operation = BIT_AND;
    if (!parse_operator(call, &operation)) {
        return;
    }
    size_t longest = 0;
    size_t shortest = STRING_BYTES_MAX;
    for (size_t i = 3; i < call->argc; i++) {
        struct object *source = call_object(call, i, OBJECT_STRING);
        if (source == NULL) {
            return;
        }
        notify_if_missing(source);
        size_t length = string_length(call->tx, source);
        longest = length > longest ? length : longest;
        shortest = length < shortest ? length : shortest;
    }
    size_t size = operation == BIT_AND ? shortest : longest; /* only zeros follow */
    uint8_t *result = tx_scratch(call->tx, size, 1);
    fiber_fill(result, operation == BIT_AND || operation == BIT_NOT ? 0xff : 0, size);
    for (size_t i = 3; i < call->argc; i++) {
        struct object *source = tx_get(call->tx, call->db, call->argv[i]);
        size_t length = operation == BIT_AND ? size : string_length(call->tx, source);
        struct string_reader reader = string_reader_of(call->tx, source, 0, length);
        for (struct bytes part; string_reader_next(&reader, &part);) {
            combine(operation, result + reader.offset - part.size, part);
        }
    }
    struct object *target = tx_get(call->tx, call->db, call->argv[2]);
    bool existed = target->type != OBJECT_NONE;
    if (existed) {
        object_reset(target, OBJECT_NONE);
    }
    if (longest > 0) {
        string_write(call->tx, target, longest, BYTES_EMPTY);
        string_write(call->tx, target, 0, bytes_of(result, size));
        notify(target, NOTIFY_STRING, "set");
    } else if (existed) {
        notify(target, NOTIFY_GENERIC, "del");
    }
    reply_integer(call->reply, (int64_t)longest);
}

const struct command bitmap_commands[] = {
    {"bitcount", run_bitcount, -2, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {"bitop", run_bitop, -4, COMMAND_WRITE, .keys = {2, -1, 1, 0}},
    {"bitpos", run_bitpos, -3, COMMAND_READONLY, .keys = {1, 1, 1, 0}},
    {0},
};
