#include "proto/redis/head_row.h"

#include "base/codec.h"

#include <string.h>

enum { AUXILIARY = 0x01, ESCAPED_ZERO = 0xff }; /* after a 00 byte */

void redis_database_prefix(struct buf *out, struct bytes prefix, uint32_t db)
{
    buf_append_bytes(out, prefix);
    buf_printf(out, "%u:", db);
}

/* The offset of the first 00 byte that is not part of a Redis key, or the size. */
static size_t head_size(struct bytes row_key)
{
    const uint8_t *end = row_key.data + row_key.size;
    const uint8_t *zero = memchr(row_key.data, 0, row_key.size);
    while (zero != NULL && zero + 1 < end && zero[1] == ESCAPED_ZERO) {
        zero = memchr(zero + 1, 0, (size_t)(end - zero - 1));
    }
    return zero != NULL ? (size_t)(zero - row_key.data) : row_key.size;
}

bool redis_head_database(struct bytes row_key, struct bytes prefix, uint32_t *db)
{
    if (row_key.size <= prefix.size || memcmp(row_key.data, prefix.data, prefix.size) != 0) {
        return false;
    }
    struct reader reader =
        reader_of(bytes_of(row_key.data + prefix.size, row_key.size - prefix.size));
    uint8_t first = get_u8(&reader);
    uint8_t next = get_u8(&reader);
    *db = (uint32_t)(first - '0');
    if (first == '1' && next >= '0' && next <= '9') {
        *db = 10 + (uint32_t)(next - '0');
        next = get_u8(&reader);
    }
    return first <= '9' && *db < REDIS_DATABASES && next == ':' &&
           reader_left(&reader) <= REDIS_KEY_BYTES_MAX && head_size(row_key) == row_key.size;
}

void redis_skip_auxiliary_rows(struct buf *row_key)
{
    size_t at = row_key->size > 0 ? head_size(buf_view(row_key)) + 1 : 0;
    if (at < row_key->size && row_key->data[at] == AUXILIARY) {
        row_key->data[at]++;
        row_key->size = at + 1;
    }
}

uint64_t redis_head_deadline(struct bytes value)
{
    struct reader reader = reader_of(value);
    uint8_t tag = get_u8(&reader);
    if (tag == REDIS_TAG_INTENT) {
        return REDIS_INTENT_DEADLINE;
    }
    uint64_t deadline_ms = (tag & REDIS_TAG_EXPIRES) != 0 ? get_u64(&reader) : 0;
    return deadline_ms > 0 && deadline_ms <= INT64_MAX ? deadline_ms : REDIS_NO_DEADLINE;
}
