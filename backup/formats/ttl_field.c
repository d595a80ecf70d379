/* See ttl_field.h. */
#include "backup/formats/ttl_field.h"

#include "base/clock.h"
#include "base/flags/flags.h"
#include "proto/limits.h"

#include <ctype.h>
#include <float.h>
#include <stdlib.h>
#include <string.h>

enum { FIELD_BYTES_MAX = 40 };

enum ttl_field ttl_field_of(struct bytes name)
{
    static const struct {
        const char *name;
        enum ttl_field field;
    } known[] = {
        {"ttlms", TTL_FIELD_MILLISECONDS},
        {"ttlmillis", TTL_FIELD_MILLISECONDS},
        {"ttlmilliseconds", TTL_FIELD_MILLISECONDS},
        {"pttl", TTL_FIELD_MILLISECONDS},
        {"ttls", TTL_FIELD_SECONDS},
        {"ttlsec", TTL_FIELD_SECONDS},
        {"ttlsecs", TTL_FIELD_SECONDS},
        {"ttlseconds", TTL_FIELD_SECONDS},
        {"ttl", TTL_FIELD_DURATION},
    };
    char letters[FIELD_BYTES_MAX + 1] = "";
    for (size_t i = 0, size = 0; i < name.size && size < FIELD_BYTES_MAX; i++) {
        if (!ispunct(name.data[i]) && !isspace(name.data[i])) {
            letters[size++] = (char)tolower(name.data[i]);
        }
    }
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++) {
        if (strcmp(letters, known[i].name) == 0) {
            return known[i].field;
        }
    }
    return TTL_FIELD_NONE;
}

enum ttl_result ttl_field_from_number(enum ttl_field field, double number, uint64_t *ttl_ms)
{
    *ttl_ms = 0;
    if (number == -1) {
        return TTL_VALID;
    }
    if (field == TTL_FIELD_DURATION) {
        return TTL_NO_UNIT;
    }
    double ms = field == TTL_FIELD_SECONDS ? number * 1000 : number;
    if (!(ms >= 1 && ms <= (double)TTL_MS_MAX)) {
        return TTL_INVALID;
    }
    double slack = 2 * DBL_EPSILON * ms; /* 1.001 * 1000 is just below 1001 */
    uint64_t whole = (uint64_t)(ms + slack);
    *ttl_ms = ms - (double)whole <= slack ? whole : 0;
    return *ttl_ms != 0 ? TTL_VALID : TTL_INVALID;
}

/* As R and spreadsheets write large numbers: 1e+05, 3.6E+06. */
static bool parse_exponent_form(const char *text, double *out)
{
    char *end = NULL;
    if (strpbrk(text, "eE") == NULL || text[strspn(text, "0123456789.eE+-")] != '\0') {
        return false;
    }
    *out = strtod(text, &end);
    return *end == '\0';
}

enum ttl_result ttl_field_parse(enum ttl_field field, struct bytes text, uint64_t *ttl_ms)
{
    enum ttl_result failure = field == TTL_FIELD_DURATION ? TTL_NO_UNIT : TTL_INVALID;
    char duration[FIELD_BYTES_MAX + sizeof("ms")] = "";
    *ttl_ms = 0;
    if (text.size == 0) {
        return TTL_VALID;
    }
    if (text.size > FIELD_BYTES_MAX || memchr(text.data, '\0', text.size) != NULL) {
        return failure;
    }
    double number = 0;
    memcpy(duration, text.data, text.size);
    if (parse_exponent_form(duration, &number)) {
        return ttl_field_from_number(field, number, ttl_ms);
    }
    if (text.size > 2 && memcmp(text.data + text.size - 2, ".0", 2) == 0) {
        text.size -= 2; /* pandas writes integers like this if the column has gaps */
    }
    duration[text.size] = '\0';
    if (strcmp(duration, "-1") == 0 || strcasecmp(duration, "null") == 0 ||
        strcmp(duration, "\\N") == 0) {
        return TTL_VALID;
    }
    if (field != TTL_FIELD_DURATION && isdigit(text.data[text.size - 1])) {
        if (strspn(duration, "0123456789") != text.size) {
            return failure; /* 30.000 is thirty thousand in many locales */
        }
        (void)snprintf(duration + text.size, sizeof("ms"), "%s",
                       field == TTL_FIELD_SECONDS ? "s" : "ms");
    }
    uint64_t ns = 0;
    if (parse_duration_ns(duration, &ns) != 0 || ns < NS_PER_MS || ns / NS_PER_MS > TTL_MS_MAX) {
        return failure;
    }
    *ttl_ms = ns / NS_PER_MS;
    return TTL_VALID;
}
