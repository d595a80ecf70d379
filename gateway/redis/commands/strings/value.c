#include "gateway/redis/commands/strings/value.h"

#include "base/assert.h"
#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"

#include <stdio.h>
#include <string.h>

enum { LENGTH_BYTES = 8, CHUNK_KEY_BYTES = 4, PREFETCH_CHUNKS = 1024 };

static const uint8_t zeros[STRING_CHUNK_BYTES];

static size_t smaller(size_t a, size_t b)
{
    return a < b ? a : b;
}

static _Noreturn void fail_corrupt(struct tx *tx, const struct object *string)
{
    tx_abort(tx, "ERR the string '%.*s' is corrupt; restore it, or replace it with SET",
             ARGUMENT_TEXT(string->key));
}

/* The first test saves most commands from opening the tree. */
static bool is_chunked(struct object *string)
{
    return string->data.size == LENGTH_BYTES && tree_count(object_tree(string)) > 0;
}

static struct bytes chunk_key(size_t offset, uint8_t key[CHUNK_KEY_BYTES])
{
    store_u32_be(key, (uint32_t)(offset / STRING_CHUNK_BYTES));
    return bytes_of(key, CHUNK_KEY_BYTES);
}

size_t string_length(struct tx *tx, struct object *string)
{
    if (!is_chunked(string)) {
        return string->data.size;
    }
    uint64_t length = load_u64(string->data.data);
    if (length <= OBJECT_DATA_BYTES_MAX || length > STRING_BYTES_MAX) {
        fail_corrupt(tx, string);
    }
    return length;
}

struct rank_range string_range_of(int64_t start, int64_t stop, uint64_t length)
{
    return rank_range_of(start, stop < -(int64_t)length ? 0 : stop, length);
}

struct string_reader string_reader_of(struct tx *tx, struct object *string, size_t offset,
                                      size_t size)
{
    struct string_reader reader = {
        .tx = tx, .string = string, .offset = offset, .end = offset + size};
    if (size > 0 && is_chunked(string)) {
        uint8_t key[CHUNK_KEY_BYTES];
        struct tree *chunks = object_tree(string);
        reader.chunks = chunks;
        reader.rank = offset > 0 ? tree_lower_bound(chunks, chunk_key(offset, key)) : 0;
        reader.end_rank = tree_count(chunks);
        if (reader.end < string_length(tx, string)) {
            struct bytes last = chunk_key(reader.end - 1, key);
            reader.end_rank = tree_lower_bound(chunks, last) + tree_get(chunks, last, NULL);
        }
    }
    return reader;
}

/* Finds the first stored bytes that end after reader->offset, and returns their offset. */
static size_t find_stored(struct string_reader *reader, struct bytes *stored)
{
    if (reader->chunks == NULL && reader->offset < reader->string->data.size) {
        *stored = reader->string->data;
        return 0;
    }
    for (; reader->rank < reader->end_rank; reader->rank++) {
        if (reader->rank >= reader->prefetched_rank) {
            reader->prefetched_rank = smaller(reader->rank + PREFETCH_CHUNKS, reader->end_rank);
            tree_prefetch_range(reader->chunks, reader->rank,
                                reader->prefetched_rank - reader->rank);
        }
        struct tree_entry chunk = tree_at(reader->chunks, reader->rank);
        if (chunk.key.size != CHUNK_KEY_BYTES || chunk.value.size > STRING_CHUNK_BYTES) {
            fail_corrupt(reader->tx, reader->string);
        }
        size_t start = (size_t)load_u32_be(chunk.key.data) * STRING_CHUNK_BYTES;
        if (start + chunk.value.size > reader->offset) {
            *stored = chunk.value;
            return start;
        }
    }
    return reader->end;
}

bool string_reader_next(struct string_reader *reader, struct bytes *part)
{
    if (reader->offset >= reader->end) {
        return false;
    }
    struct bytes stored = bytes_of(zeros, 0);
    size_t start = find_stored(reader, &stored);
    if (start > reader->offset) {
        *part = bytes_of(zeros, smaller(sizeof(zeros), start - reader->offset));
    } else {
        size_t skipped = reader->offset - start;
        *part = bytes_of(stored.data + skipped, stored.size - skipped);
    }
    part->size = smaller(part->size, reader->end - reader->offset);
    fiber_work(FIBER_ITEM_WORK + part->size);
    reader->offset += part->size;
    return true;
}

void string_read(struct tx *tx, struct object *string, size_t offset, size_t size, uint8_t *out)
{
    struct string_reader reader = string_reader_of(tx, string, offset, size);
    for (struct bytes part; string_reader_next(&reader, &part); out += part.size) {
        memcpy(out, part.data, part.size);
    }
}

struct bytes string_view(struct tx *tx, struct object *string)
{
    if (!is_chunked(string)) {
        return string->data;
    }
    size_t length = string_length(tx, string);
    uint8_t *copy = tx_scratch(tx, length, 1);
    string_read(tx, string, 0, length, copy);
    return bytes_of(copy, length);
}

void string_reply(struct call *call, struct object *string, size_t offset, size_t size)
{
    if (!is_chunked(string)) {
        fiber_work(size);
        reply_bulk(call->reply, bytes_of(size > 0 ? string->data.data + offset : NULL, size));
        return;
    }
    char header[32];
    (void)snprintf(header, sizeof(header), "$%zu\r\n", size);
    reply_raw(call->reply, bytes_of_string(header));
    struct string_reader reader = string_reader_of(call->tx, string, offset, size);
    for (struct bytes part; string_reader_next(&reader, &part);) {
        reply_raw(call->reply, part);
    }
    reply_raw(call->reply, bytes_of_string("\r\n"));
}

/* The capacity doubles, so that many appends in one transaction take linear time and memory. */
static void write_inline(struct tx *tx, struct object *string, size_t offset, struct bytes bytes)
{
    fiber_work(FIBER_ITEM_WORK + bytes.size);
    struct bytes old = string->data;
    size_t length = old.size > offset + bytes.size ? old.size : offset + bytes.size;
    uint8_t *data = (uint8_t *)old.data;
    if (length > string->data_capacity) {
        size_t doubled = 2 * string->data_capacity;
        string->data_capacity = length > doubled ? length : doubled;
        data = tx_alloc(tx, string->data_capacity);
        if (old.size > 0) {
            memcpy(data, old.data, old.size);
        }
    }
    if (offset > old.size) {
        memset(data + old.size, 0, offset - old.size);
    }
    if (bytes.size > 0) {
        memcpy(data + offset, bytes.data, bytes.size);
    }
    string->data = bytes_of(data, length);
}

/* `bytes` is within one chunk. */
static void write_chunk(struct tx *tx, struct object *string, size_t offset, struct bytes bytes)
{
    struct tree *chunks = object_tree(string);
    uint8_t key_bytes[CHUNK_KEY_BYTES];
    struct bytes key = chunk_key(offset, key_bytes);
    struct bytes old = BYTES_EMPTY;
    uint8_t chunk[STRING_CHUNK_BYTES] = {0};
    bool exists = tree_get(chunks, key, &old);
    if (old.size > sizeof(chunk)) {
        fail_corrupt(tx, string);
    }
    if (exists && old.size > 0) {
        memcpy(chunk, old.data, old.size);
    }
    uint8_t *target = chunk + offset % STRING_CHUNK_BYTES;
    if (memcmp(target, bytes.data, bytes.size) == 0) {
        return;
    }
    memcpy(target, bytes.data, bytes.size);
    size_t end = (size_t)(target - chunk) + bytes.size;
    (void)tree_put(chunks, key, bytes_of(chunk, end > old.size ? end : old.size));
}

static void write_chunks(struct tx *tx, struct object *string, size_t offset, struct bytes bytes)
{
    for (size_t at = 0; at < bytes.size;) {
        size_t size =
            smaller(bytes.size - at, STRING_CHUNK_BYTES - (offset + at) % STRING_CHUNK_BYTES);
        write_chunk(tx, string, offset + at, bytes_of(bytes.data + at, size));
        at += size;
        fiber_work(size);
    }
}

static void write_chunked(struct tx *tx, struct object *string, size_t offset, struct bytes bytes)
{
    size_t length = string_length(tx, string);
    if (length <= OBJECT_DATA_BYTES_MAX) {
        /* The first chunk always exists, so that the tree is not empty. */
        (void)tree_put(object_tree(string), bytes_of(zeros, CHUNK_KEY_BYTES), BYTES_EMPTY);
        write_chunks(tx, string, 0, string->data);
    } else if (bytes.size > STRING_CHUNK_BYTES) {
        struct string_reader old = string_reader_of(tx, string, offset, bytes.size);
        if (old.rank < old.end_rank) {
            tree_prefetch_range(old.chunks, old.rank, old.end_rank - old.rank);
        }
    }
    write_chunks(tx, string, offset, bytes);
    if (offset + bytes.size > length) {
        uint8_t *encoded = tx_alloc(tx, LENGTH_BYTES);
        store_u64(encoded, offset + bytes.size);
        string->data = bytes_of(encoded, LENGTH_BYTES);
        string->data_capacity = 0;
    }
}

void string_write(struct tx *tx, struct object *string, size_t offset, struct bytes bytes)
{
    ASSERT_CMP(offset + bytes.size, <=, STRING_BYTES_MAX);
    if (string->type == OBJECT_NONE) {
        object_reset(string, OBJECT_STRING);
    }
    if (offset + bytes.size > OBJECT_DATA_BYTES_MAX || is_chunked(string)) {
        write_chunked(tx, string, offset, bytes);
    } else {
        write_inline(tx, string, offset, bytes);
    }
    object_changed(string);
}

struct object *string_replace(struct call *call, struct bytes key, struct bytes value)
{
    if (value.size > STRING_BYTES_MAX) { /* a script is not subject to the parser's limit */
        tx_abort(call->tx, ERROR_STRING_TOO_LONG);
    }
    struct object *string = tx_replace(call->tx, call->db, key, OBJECT_STRING);
    string_write(call->tx, string, 0, value);
    return string;
}
