/* The columns and JSON members that hold a row's TTL. Pure. */
#ifndef FORMATS_TTL_FIELD_H
#define FORMATS_TTL_FIELD_H

#include "base/bytes.h"

enum ttl_field {
    TTL_FIELD_NONE,
    TTL_FIELD_MILLISECONDS, /* ttl_ms, pttl */
    TTL_FIELD_SECONDS,      /* ttl_s, ttl_seconds */
    TTL_FIELD_DURATION,     /* ttl: each value has its unit */
};

/* Ignores case and punctuation, so "TTL (ms)" and "ttlMs" are both ttl_ms. */
enum ttl_field ttl_field_of(struct bytes name);

enum ttl_result {
    TTL_VALID,
    TTL_INVALID,
    TTL_NO_UNIT, /* a TTL_FIELD_DURATION that does not hold a duration */
};

/* Sets *ttl_ms to 0 unless the text is a TTL. Empty text, NULL and Redis's -1 are valid, and mean
 * that the key does not expire. */
enum ttl_result ttl_field_parse(enum ttl_field field, struct bytes text, uint64_t *ttl_ms);
/* The same for a number, which must amount to whole milliseconds. */
enum ttl_result ttl_field_from_number(enum ttl_field field, double number, uint64_t *ttl_ms);

#define TTL_FIELD_ADVICE "use a positive integer (at most 100 years), or omit it for no TTL"

#endif
