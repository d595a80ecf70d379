#include "gateway/redis/commands/streams/stream.h"

#include "base/codec.h"
#include "gateway/redis/runtime/fiber.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    ID_BYTES = 16,
    ADDED_COUNT_OFFSET = 2 * ID_BYTES,
    METADATA_BYTES = ADDED_COUNT_OFFSET + 8,
    ID_ARGUMENT_BYTES_MAX = 127,
    VARINT_BYTES_MAX = 10,
};

/* ---- IDs ---- */

bool stream_id_less(struct stream_id a, struct stream_id b)
{
    return a.ms != b.ms ? a.ms < b.ms : a.sequence < b.sequence;
}

bool stream_id_increment(struct stream_id *id)
{
    if (!stream_id_less(*id, STREAM_ID_MAX)) {
        return false;
    }
    id->ms += id->sequence == UINT64_MAX;
    id->sequence++;
    return true;
}

bool stream_id_decrement(struct stream_id *id)
{
    if (!stream_id_less(STREAM_ID_MIN, *id)) {
        return false;
    }
    id->ms -= id->sequence == 0;
    id->sequence--;
    return true;
}

struct bytes stream_id_text(struct stream_id id, char text[STREAM_ID_TEXT_BYTES])
{
    (void)snprintf(text, STREAM_ID_TEXT_BYTES, "%" PRIu64 "-%" PRIu64, id.ms, id.sequence);
    return bytes_of_string(text);
}

void reply_stream_id(struct reply *reply, struct stream_id id)
{
    char text[STREAM_ID_TEXT_BYTES];
    reply_bulk(reply, stream_id_text(id, text));
}

/* Unlike other numbers, the parts of an ID may have leading spaces, zeros and a plus sign. */
static bool parse_part(const char *text, uint64_t *out)
{
    char *end = NULL;
    errno = 0;
    *out = strtoull(text, &end, 10);
    return errno == 0 && end != text && *end == '\0' && strchr(text, '-') == NULL;
}

bool call_stream_id(struct call *call, struct bytes text, uint64_t default_sequence,
                    struct stream_id *out)
{
    char copy[ID_ARGUMENT_BYTES_MAX + 1] = {0};
    if (text.size > 0 && text.size <= ID_ARGUMENT_BYTES_MAX) {
        memcpy(copy, text.data, text.size);
    }
    char *rest = copy;
    const char *first = strsep(&rest, "-");
    out->sequence = default_sequence;
    if (parse_part(first, &out->ms) && (rest == NULL || parse_part(rest, &out->sequence))) {
        return true;
    }
    reply_error(call->reply, "ERR Invalid stream ID specified as stream command argument");
    return false;
}

static struct bytes encode_id(struct stream_id id, uint8_t out[ID_BYTES])
{
    store_u64_be(out, id.ms);
    store_u64_be(out + 8, id.sequence);
    return bytes_of(out, ID_BYTES);
}

static struct stream_id decode_id(const uint8_t *at)
{
    return (struct stream_id){load_u64_be(at), load_u64_be(at + 8)};
}

/* ---- streams ---- */

static void require_valid(const struct redis_stream *stream, bool valid)
{
    if (!valid) {
        tx_abort(stream->tx, "ERR the stream '%.*s' is corrupt; restore or delete it",
                 ARGUMENT_TEXT(stream->object->key));
    }
}

bool call_stream(struct call *call, size_t index, struct redis_stream *out)
{
    struct object *object = call_object(call, index, OBJECT_STREAM);
    *out = (struct redis_stream){.tx = call->tx, .object = object};
    if (object != NULL && object->type == OBJECT_STREAM) {
        require_valid(out, object->data.size == METADATA_BYTES);
        out->last_id = decode_id(object->data.data);
        out->max_deleted_id = decode_id(object->data.data + ID_BYTES);
        out->added_count = load_u64(object->data.data + ADDED_COUNT_OFFSET);
    }
    return object != NULL;
}

bool call_existing_stream(struct call *call, size_t index, struct redis_stream *out)
{
    if (!call_stream(call, index, out)) {
        return false;
    }
    if (out->object->type == OBJECT_NONE) {
        reply_error(call->reply, "ERR no such key");
        return false;
    }
    return true;
}

void redis_stream_save(const struct redis_stream *stream)
{
    uint8_t *data = tx_alloc(stream->tx, METADATA_BYTES);
    encode_id(stream->last_id, data);
    encode_id(stream->max_deleted_id, data + ID_BYTES);
    store_u64(data + ADDED_COUNT_OFFSET, stream->added_count);
    stream->object->data = bytes_of(data, METADATA_BYTES);
    object_changed(stream->object);
}

uint64_t redis_stream_length(const struct redis_stream *stream)
{
    return tree_count(object_tree(stream->object));
}

struct stream_id redis_stream_id_at(const struct redis_stream *stream, uint64_t rank)
{
    struct bytes key = tree_at(object_tree(stream->object), rank).key;
    require_valid(stream, key.size == ID_BYTES);
    return decode_id(key.data);
}

/* Both ends are found without loading a page. */
uint64_t redis_stream_count_below(const struct redis_stream *stream, struct stream_id id)
{
    uint8_t key[ID_BYTES];
    if (stream_id_less(stream->last_id, id)) {
        return redis_stream_length(stream);
    }
    return stream_id_less(STREAM_ID_MIN, id)
               ? tree_lower_bound(object_tree(stream->object), encode_id(id, key))
               : 0;
}

uint64_t redis_stream_count_through(const struct redis_stream *stream, struct stream_id id)
{
    return stream_id_increment(&id) ? redis_stream_count_below(stream, id)
                                    : redis_stream_length(stream);
}

void redis_stream_append(struct redis_stream *stream, struct stream_id id,
                         const struct bytes *words, size_t count)
{
    size_t capacity = 0;
    for (size_t i = 0; i < count; i++) {
        capacity += VARINT_BYTES_MAX + words[i].size;
    }
    uint8_t *entry = tx_scratch(stream->tx, capacity, 1);
    size_t size = 0;
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        size += put_varint_at(entry + size, words[i].size);
        if (words[i].size > 0) {
            memcpy(entry + size, words[i].data, words[i].size);
        }
        size += words[i].size;
    }
    if (stream->object->type == OBJECT_NONE) {
        object_reset(stream->object, OBJECT_STREAM);
    }
    uint8_t key[ID_BYTES];
    tree_put(object_tree(stream->object), encode_id(id, key), bytes_of(entry, size));
    stream->last_id = id;
    stream->added_count++;
}

bool redis_stream_delete(struct redis_stream *stream, struct stream_id id)
{
    uint8_t key[ID_BYTES];
    bool existed = tree_remove(object_tree(stream->object), encode_id(id, key));
    if (existed && stream_id_less(stream->max_deleted_id, id)) {
        stream->max_deleted_id = id;
    }
    return existed;
}

void reply_stream_entry(struct reply *reply, const struct redis_stream *stream, uint64_t rank)
{
    struct tree_entry entry = tree_at(object_tree(stream->object), rank);
    struct reader words = reader_of(entry.value);
    size_t count = 0;
    for (; reader_left(&words) > 0; count++) {
        fiber_work(FIBER_ITEM_WORK);
        (void)get_sized(&words, TREE_ENTRY_BYTES_MAX);
    }
    require_valid(stream, entry.key.size == ID_BYTES && !words.failed && count % 2 == 0);
    reply_array(reply, 2);
    reply_stream_id(reply, decode_id(entry.key.data));
    reply_array(reply, count);
    for (words = reader_of(entry.value); reader_left(&words) > 0;) {
        reply_bulk(reply, get_sized(&words, TREE_ENTRY_BYTES_MAX));
    }
}

void reply_stream_entries(struct reply *reply, const struct redis_stream *stream,
                          struct rank_range range, bool reverse)
{
    tree_prefetch_range(object_tree(stream->object), range.first, range.count);
    reply_array(reply, range.count);
    for (uint64_t i = 0; i < range.count; i++) {
        reply_stream_entry(reply, stream, range.first + (reverse ? range.count - 1 - i : i));
    }
}
