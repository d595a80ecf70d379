/* Parses and formats numbers, durations and sizes. No state; any thread. */
#include "base/flags/flags_internal.h"

#include "base/clock.h"
#include <ctype.h>
#include <inttypes.h>
#include <string.h>

struct unit {
    const char *suffix; /* NULL ends a table */
    uint64_t factor;
    bool printed; /* false: accepted in input only */
};

/* Each table is in descending order. Months and years have no fixed length. */
static const struct unit duration_units[] = {
    {"w", NS_PER_S * 86400 * 7, false},
    {"d", NS_PER_S * 86400, false},
    {"h", NS_PER_S * 3600, true},
    {"m", NS_PER_S * 60, true},
    {"min", NS_PER_S * 60, false},
    {"s", NS_PER_S, true},
    {"ms", NS_PER_MS, true},
    {"us", NS_PER_US, true},
    {"ns", 1, true},
    {NULL, 0, false},
};
static const struct unit size_units[] = {
    {"TiB", 1ULL << 40, true}, {"TB", 1000000000000, false},
    {"GiB", 1ULL << 30, true}, {"GB", 1000000000, false},
    {"MiB", 1ULL << 20, true}, {"MB", 1000000, false},
    {"KiB", 1ULL << 10, true}, {"KB", 1000, false},
    {"kB", 1000, false},       {"B", 1, true},
    {NULL, 0, false},
};

/* Consumes a decimal number without a sign. Fails on overflow. */
static bool take_digits(const char **text, uint64_t *out)
{
    const char *start = *text;
    for (*out = 0; isdigit((unsigned char)**text); (*text)++) {
        if (__builtin_mul_overflow(*out, (uint64_t)10, out) ||
            __builtin_add_overflow(*out, (uint64_t)(**text - '0'), out)) {
            return false;
        }
    }
    return *text != start;
}

static const struct unit *take_unit(const char **text, const struct unit *units)
{
    size_t size = strcspn(*text, "0123456789");
    for (const struct unit *unit = units; unit->suffix != NULL; unit++) {
        if (bytes_equal(bytes_of(*text, size), bytes_of_string(unit->suffix))) {
            *text += size;
            return unit;
        }
    }
    return NULL;
}

/* Consumes a term such as "1.5s", adds it to *sum and returns its unit, or NULL if it is invalid.
 * A fraction is rounded up, because 0 often means "unlimited". */
static const struct unit *add_term(const char **text, const struct unit *units, uint64_t *sum)
{
    uint64_t whole = 0;
    if (!take_digits(text, &whole)) {
        return NULL;
    }
    size_t decimals = **text == '.' ? strspn(*text + 1, "0123456789") : 0;
    const char *point = *text;
    *text += decimals > 0 ? decimals + 1 : 0;
    const struct unit *unit = take_unit(text, units);
    if (unit == NULL) {
        return NULL;
    }
    uint64_t fraction = 0;
    for (size_t i = decimals; i > 0; i--) {
        fraction = (fraction + (uint64_t)(point[i] - '0') * unit->factor + 9) / 10;
    }
    bool overflow = __builtin_mul_overflow(whole, unit->factor, &whole) ||
                    __builtin_add_overflow(*sum, whole, sum) ||
                    __builtin_add_overflow(*sum, fraction, sum);
    return overflow ? NULL : unit;
}

int parse_uint(const char *text, uint64_t *out)
{
    uint64_t value = 0;
    if (!take_digits(&text, &value) || *text != '\0') {
        return ERR_INVALID;
    }
    *out = value;
    return 0;
}

int parse_duration_ns(const char *text, uint64_t *out)
{
    uint64_t sum = 0;
    uint64_t previous_factor = UINT64_MAX;
    for (bool more = strcmp(text, "0") != 0; more; more = *text != '\0') {
        const struct unit *unit = add_term(&text, duration_units, &sum);
        /* In "1m15d", m probably means months. */
        if (unit == NULL || unit->factor >= previous_factor) {
            return ERR_INVALID;
        }
        previous_factor = unit->factor;
    }
    *out = sum;
    return 0;
}

int parse_size_bytes(const char *text, uint64_t *out)
{
    uint64_t sum = 0;
    if (parse_uint(text, &sum) != 0 &&
        (add_term(&text, size_units, &sum) == NULL || *text != '\0')) {
        return ERR_INVALID;
    }
    *out = sum;
    return 0;
}

int parse_bytes_per_s(const char *text, uint64_t *out)
{
    char size[FLAG_VALUE_TEXT_MAX];
    size_t length = strcspn(text, "/");
    if (length >= sizeof(size) || (text[length] != '\0' && strcmp(text + length, "/s") != 0)) {
        return ERR_INVALID;
    }
    (void)snprintf(size, sizeof(size), "%.*s", (int)length, text);
    return parse_size_bytes(size, out) == 0 && *out > 0 ? 0 : ERR_INVALID;
}

void flags__number_text(char out[FLAG_VALUE_TEXT_MAX], enum flag_kind kind, uint64_t value)
{
    if (kind == FLAG_UINT || value == 0) {
        (void)snprintf(out, FLAG_VALUE_TEXT_MAX, "%" PRIu64, value);
        return;
    }
    const struct unit *unit = kind == FLAG_DURATION ? duration_units : size_units;
    while (!unit->printed || value % unit->factor != 0) {
        unit++;
    }
    (void)snprintf(out, FLAG_VALUE_TEXT_MAX, "%" PRIu64 "%s", value / unit->factor, unit->suffix);
}
