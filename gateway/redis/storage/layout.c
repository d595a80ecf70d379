#include "gateway/redis/storage/layout.h"

#include "base/assert.h"
#include "base/codec.h"
#include "client/shardkv.h"

#include <string.h>
#include <xxhash.h>

enum {
    ESCAPED_ZERO = 0xff,
    AUXILIARY = 0x01,
    /* KIND, then COMMIT and NUMBER in hexadecimal, which cannot complete a hash tag. */
    SUFFIX_BYTES = 1 + 16 + 8,
    TAGGED_HEAD_BYTES_MAX = 1024,
};
static_assert(LAYOUT_PREFIX_BYTES_MAX + 3 + LAYOUT_KEY_BYTES_MAX + 2 + SUFFIX_BYTES <=
                  SKV_KEY_BYTES_MAX,
              "the auxiliary rows of the longest key must be valid keys");

static const char digits[] = "0123456789abcdef";
static char key_prefix[LAYOUT_PREFIX_BYTES_MAX + 1] = LAYOUT_PREFIX_DEFAULT;

bool layout_set_prefix(const char *prefix)
{
    size_t size = strlen(prefix);
    if (size == 0 || size > LAYOUT_PREFIX_BYTES_MAX || strpbrk(prefix, "{}") != NULL) {
        return false;
    }
    memcpy(key_prefix, prefix, size + 1);
    return true;
}

const char *layout_prefix(void)
{
    return key_prefix;
}

bool layout_key_fits(struct bytes key)
{
    size_t size = key.size;
    if (size <= LAYOUT_KEY_BYTES_MAX / 2) {
        return true;
    }
    for (size_t i = 0; i < key.size && size <= LAYOUT_KEY_BYTES_MAX; i++) {
        size += key.data[i] == 0;
    }
    return size <= LAYOUT_KEY_BYTES_MAX;
}

uint64_t layout_hash(uint32_t db, struct bytes key)
{
    return XXH3_64bits_withSeed(key.data, key.size, db);
}

void layout_head(struct buf *out, uint32_t db, struct bytes key)
{
    ASSERT(db <= LAYOUT_FUNCTIONS);
    buf_append(out, key_prefix, strlen(key_prefix));
    uint8_t *at = buf_reserve(out, sizeof(LAYOUT_FUNCTIONS_TAG) + 2 * key.size);
    if (db == LAYOUT_FUNCTIONS) {
        at = mempcpy(at, LAYOUT_FUNCTIONS_TAG, strlen(LAYOUT_FUNCTIONS_TAG));
    } else if (db >= 10) {
        *at++ = '1';
        *at++ = (uint8_t)digits[db - 10];
    } else {
        *at++ = (uint8_t)digits[db];
    }
    *at++ = ':';
    for (size_t i = 0; i < key.size; i++) {
        *at++ = key.data[i];
        if (key.data[i] == 0) {
            *at++ = ESCAPED_ZERO;
        }
    }
    out->size = (size_t)(at - out->data);
}

/* A head with a brace has its own tag, or cannot be one. Its rows may then be in other shards, which
 * only makes its commits slower. */
static bool needs_tag(struct bytes head)
{
    return head.size <= TAGGED_HEAD_BYTES_MAX && memchr(head.data, '{', head.size) == NULL &&
           memchr(head.data, '}', head.size) == NULL;
}

void layout_auxiliary_prefix(struct buf *out, struct bytes head)
{
    buf_append_bytes(out, head);
    put_u8(out, 0);
    put_u8(out, AUXILIARY);
    if (needs_tag(head)) {
        put_u8(out, '{');
        buf_append_bytes(out, head);
        put_u8(out, '}');
    }
}

static void put_hex(struct buf *out, uint64_t value, size_t count)
{
    uint8_t *at = buf_reserve(out, count);
    for (size_t i = count; i-- > 0; value >>= 4) {
        at[i] = (uint8_t)digits[value & 15];
    }
    out->size += count;
}

static uint64_t get_hex(struct reader *reader, size_t count)
{
    uint64_t value = 0;
    for (size_t i = 0; i < count; i++) {
        const char *digit = memchr(digits, get_u8(reader), sizeof(digits));
        reader->failed |= digit == NULL || *digit == '\0';
        value = value << 4 | (digit != NULL ? (uint64_t)(digit - digits) : 0);
    }
    return value;
}

void layout_auxiliary(struct buf *out, struct bytes head, enum row_kind kind, struct page_id id)
{
    layout_auxiliary_prefix(out, head);
    put_u8(out, (uint8_t)kind);
    put_hex(out, id.commit, 16);
    put_hex(out, id.number, 8);
}

/* Returns the offset of the Redis key, or 0 if the row is not in a database. */
static size_t parse_database(struct bytes row_key, uint32_t *db)
{
    struct reader reader = reader_of(row_key);
    if (!bytes_equal(get_bytes(&reader, strlen(key_prefix)), bytes_of_string(key_prefix))) {
        return 0;
    }
    struct bytes tag = bytes_of(LAYOUT_FUNCTIONS_TAG ":", sizeof(LAYOUT_FUNCTIONS_TAG));
    struct reader tagged = reader;
    if (bytes_equal(get_bytes(&tagged, tag.size), tag)) {
        *db = LAYOUT_FUNCTIONS;
        return row_key.size - reader_left(&tagged);
    }
    uint8_t first = get_u8(&reader);
    uint8_t next = get_u8(&reader);
    *db = (uint32_t)(first - '0');
    if (first == '1' && next >= '0' && next <= '9') {
        *db = 10 + (uint32_t)(next - '0');
        next = get_u8(&reader);
    }
    bool valid = first <= '9' && *db < LAYOUT_DATABASES && next == ':';
    return valid ? row_key.size - reader_left(&reader) : 0;
}

void layout_key_of_head(struct buf *out, struct bytes head)
{
    uint32_t db = 0;
    for (size_t i = parse_database(head, &db); i < head.size; i += head.data[i] == 0 ? 2 : 1) {
        put_u8(out, head.data[i]);
    }
}

bool layout_parse(struct bytes row_key, struct row_name *out)
{
    *out = (struct row_name){.kind = ROW_HEAD};
    size_t at = parse_database(row_key, &out->db);
    if (at == 0) {
        return false;
    }
    while (at < row_key.size && (row_key.data[at] != 0 ||
                                 (at + 1 < row_key.size && row_key.data[at + 1] == ESCAPED_ZERO))) {
        at++;
    }
    out->head = bytes_of(row_key.data, at);
    if (at == row_key.size) {
        return true;
    }
    struct reader reader = reader_of(bytes_of(row_key.data + at + 1, row_key.size - at - 1));
    bool is_auxiliary = get_u8(&reader) == AUXILIARY;
    (void)get_bytes(&reader, needs_tag(out->head) ? at + 2 : 0);
    out->kind = (enum row_kind)get_u8(&reader);
    out->id.commit = get_hex(&reader, 16);
    out->id.number = (uint32_t)get_hex(&reader, 8);
    return is_auxiliary && reader_done(&reader) &&
           (out->kind == ROW_PAGE || out->kind == ROW_LEASE || out->kind == ROW_DECISION);
}
