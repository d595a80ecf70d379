/* A counter is a value that holds a signed 64-bit integer in canonical decimal form: an optional
 * minus sign and digits, without leading zeros, and not "-0". */
#ifndef PROTO_COUNTER_H
#define PROTO_COUNTER_H

#include "base/bytes.h"
#include "base/error.h"

enum { COUNTER_BYTES_MAX = 20 }; /* "-9223372036854775808" */

/* Returns 0 or ERR_NOT_INTEGER. */
int counter_parse(struct bytes text, int64_t *out) MUST_USE;
/* Returns a view of the start of `text`, without a NUL. */
struct bytes counter_format(int64_t value, uint8_t text[COUNTER_BYTES_MAX]);
/* Adds `delta` to `stored`, which is NULL for a missing key. Returns 0, ERR_NOT_INTEGER or
 * ERR_OVERFLOW. */
int counter_add(const struct bytes *stored, int64_t delta, int64_t *sum) MUST_USE;

#endif
