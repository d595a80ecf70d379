/* Replicas must agree on what a counter is, so this does not use the locale-dependent strtoll. */
#include "proto/counter.h"

#include <string.h>

int counter_parse(struct bytes text, int64_t *out)
{
    bool negative = text.size > 0 && text.data[0] == '-';
    size_t first = negative ? 1 : 0;
    if (text.size == first || (text.data[first] == '0' && text.size > 1)) {
        return ERR_NOT_INTEGER;
    }
    int64_t value = 0;
    for (size_t i = first; i < text.size; i++) {
        int digit = text.data[i] - '0';
        if (digit < 0 || digit > 9 || __builtin_mul_overflow(value, 10, &value) ||
            __builtin_add_overflow(value, negative ? -digit : digit, &value)) {
            return ERR_NOT_INTEGER;
        }
    }
    *out = value;
    return 0;
}

struct bytes counter_format(int64_t value, uint8_t text[COUNTER_BYTES_MAX])
{
    uint64_t magnitude = value < 0 ? 0 - (uint64_t)value : (uint64_t)value;
    size_t start = COUNTER_BYTES_MAX;
    do {
        text[--start] = (uint8_t)('0' + magnitude % 10);
        magnitude /= 10;
    } while (magnitude > 0);
    if (value < 0) {
        text[--start] = '-';
    }
    memmove(text, text + start, COUNTER_BYTES_MAX - start);
    return bytes_of(text, COUNTER_BYTES_MAX - start);
}

int counter_add(const struct bytes *stored, int64_t delta, int64_t *sum)
{
    int64_t value = 0;
    if (stored != NULL && counter_parse(*stored, &value) != 0) {
        return ERR_NOT_INTEGER;
    }
    return __builtin_add_overflow(value, delta, sum) ? ERR_OVERFLOW : 0;
}
