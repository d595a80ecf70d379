/* Keys in a job's JSON records, as lowercase hexadecimal text. The texts sort like the keys. */
#ifndef MAPREDUCE_HEX_KEY_H
#define MAPREDUCE_HEX_KEY_H

#include "base/bytes.h"

#include <jansson.h>

json_t *hex_key_encode(struct bytes key); /* gives */
/* gives. Empty if `hex` is NULL or not a string. */
struct buf hex_key_decode(const json_t *hex);

#endif
