/* The fast path of jsonl_parse for the usual row: an object with only a key and a value. Jansson
 * allocates every member, which would dominate a bulk load. Thread-safe. */
#ifndef FORMATS_JSONL_SIMPLE_H
#define FORMATS_JSONL_SIMPLE_H

#include "backup/formats/jsonl.h"

/* Returns true only if the general parser would accept `line` and produce the same row. Otherwise
 * the contents of `out` are unspecified, and the general parser must decide. */
bool jsonl__parse_simple(struct bytes line, struct jsonl_row *out);

#endif
