#include "gateway/redis/commands/streams/stream.h"

#include "base/codec.h"
#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/notify.h"
#include "gateway/redis/commands/staging.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/transaction/head.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    ADDED_COUNT_OFFSET = 2 * STREAM_ID_BYTES,
    METADATA_BYTES = ADDED_COUNT_OFFSET + 8,
    EPOCH_OFFSET = METADATA_BYTES,
    REVISION_OFFSET = EPOCH_OFFSET + 8,
    LAST_NUMBER_OFFSET = REVISION_OFFSET + 8,
    GROUP_METADATA_BYTES = LAST_NUMBER_OFFSET + 8,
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

bool stream_id_parse(struct bytes text, uint64_t default_sequence, struct stream_id *out)
{
    char copy[ID_ARGUMENT_BYTES_MAX + 1] = {0};
    if (text.size > 0 && text.size <= ID_ARGUMENT_BYTES_MAX) {
        memcpy(copy, text.data, text.size);
    }
    char *rest = copy;
    const char *first = strsep(&rest, "-");
    out->sequence = default_sequence;
    return parse_part(first, &out->ms) && (rest == NULL || parse_part(rest, &out->sequence));
}

bool call_stream_id(struct call *call, struct bytes text, uint64_t default_sequence,
                    struct stream_id *out)
{
    if (stream_id_parse(text, default_sequence, out)) {
        return true;
    }
    reply_error(call->reply, "ERR Invalid stream ID specified as stream command argument");
    return false;
}

struct stream_id *call_stream_ids(struct call *call, const struct bytes *texts, size_t count)
{
    struct stream_id *ids = tx_scratch(call->tx, count, sizeof(*ids));
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (!call_stream_id(call, texts[i], 0, &ids[i])) {
            return NULL;
        }
    }
    return ids;
}

bool call_stream_bound(struct call *call, struct bytes text, bool is_end, struct stream_id *out)
{
    if (argument_is(text, "-") || argument_is(text, "+")) {
        *out = text.data[0] == '-' ? STREAM_ID_MIN : STREAM_ID_MAX;
        return true;
    }
    bool exclusive = text.size > 1 && text.data[0] == '(';
    if (exclusive) {
        text = bytes_of(text.data + 1, text.size - 1);
    }
    if (!call_stream_id(call, text, is_end ? UINT64_MAX : 0, out)) {
        return false;
    }
    if (exclusive && !(is_end ? stream_id_decrement(out) : stream_id_increment(out))) {
        reply_error(call->reply, "ERR invalid %s ID for the interval", is_end ? "end" : "start");
        return false;
    }
    return true;
}

struct bytes stream_id_encode(struct stream_id id, uint8_t out[STREAM_ID_BYTES])
{
    store_u64_be(out, id.ms);
    store_u64_be(out + 8, id.sequence);
    return bytes_of(out, STREAM_ID_BYTES);
}

struct stream_id stream_id_decode(const uint8_t *at)
{
    return (struct stream_id){load_u64_be(at), load_u64_be(at + 8)};
}

/* ---- streams ---- */

void redis_stream_require(const struct redis_stream *stream, bool valid)
{
    if (!valid) {
        tx_abort(stream->tx, "ERR the stream '%.*s' is corrupt; restore or delete it",
                 ARGUMENT_TEXT(stream->object->key));
    }
}

struct redis_stream redis_stream_open(struct tx *tx, struct object *object)
{
    struct redis_stream stream = {.tx = tx, .object = object};
    if (object->type == OBJECT_NONE) {
        return stream;
    }
    const uint8_t *data = object->data.data;
    bool has_groups = object->data.size == GROUP_METADATA_BYTES;
    redis_stream_require(&stream, has_groups || object->data.size == METADATA_BYTES);
    stream.last_id = stream_id_decode(data);
    stream.max_deleted_id = stream_id_decode(data + STREAM_ID_BYTES);
    stream.added_count = load_u64(data + ADDED_COUNT_OFFSET);
    if (has_groups) {
        stream.epoch = load_u64(data + EPOCH_OFFSET);
        stream.revision = load_u64(data + REVISION_OFFSET);
        stream.last_number = load_u64(data + LAST_NUMBER_OFFSET);
    }
    return stream;
}

bool call_stream(struct call *call, size_t index, struct redis_stream *out)
{
    struct object *object = call_object(call, index, OBJECT_STREAM);
    if (object != NULL) {
        *out = redis_stream_open(call->tx, object);
    }
    return object != NULL;
}

bool call_existing_stream(struct call *call, size_t index, struct redis_stream *out)
{
    if (!call_stream(call, index, out)) {
        return false;
    }
    if (out->object->type == OBJECT_NONE) {
        if ((call->command->flags & COMMAND_READONLY) != 0) {
            notify_if_missing(out->object);
        }
        reply_error(call->reply, "ERR no such key");
        return false;
    }
    return true;
}

void redis_stream_save(const struct redis_stream *stream)
{
    size_t size = stream->last_number != 0 ? GROUP_METADATA_BYTES : METADATA_BYTES;
    uint8_t *data = tx_alloc(stream->tx, size);
    stream_id_encode(stream->last_id, data);
    stream_id_encode(stream->max_deleted_id, data + STREAM_ID_BYTES);
    store_u64(data + ADDED_COUNT_OFFSET, stream->added_count);
    if (size == GROUP_METADATA_BYTES) {
        store_u64(data + EPOCH_OFFSET, stream->epoch);
        store_u64(data + REVISION_OFFSET, stream->revision + 1);
        store_u64(data + LAST_NUMBER_OFFSET, stream->last_number);
    }
    stream->object->data = bytes_of(data, size);
    object_changed(stream->object);
}

void redis_stream_wake_groups(struct redis_stream *stream)
{
    stream->epoch = rng_seed_from_system();
}

void redis_stream_copied(struct tx *tx, struct object *copy)
{
    if (copy->type == OBJECT_STREAM) {
        struct redis_stream stream = redis_stream_open(tx, copy);
        redis_stream_wake_groups(&stream);
        redis_stream_save(&stream);
    }
}

bool stream_mark_advance(struct stream_mark *mark, struct bytes head)
{
    const struct stream_mark previous = *mark;
    struct head decoded;
    *mark = (struct stream_mark){0};
    if (head_decode(head, &decoded) && decoded.type == OBJECT_STREAM &&
        decoded.data.size == GROUP_METADATA_BYTES) {
        mark->digest = layout_hash(0, bytes_of(decoded.data.data, REVISION_OFFSET));
        mark->revision = load_u64(decoded.data.data + REVISION_OFFSET);
    }
    return mark->digest != previous.digest || mark->revision <= previous.revision;
}

uint64_t redis_stream_length(const struct redis_stream *stream)
{
    return tree_count(object_tree(stream->object));
}

struct stream_id redis_stream_id_at(const struct redis_stream *stream, uint64_t rank)
{
    struct bytes key = tree_at(object_tree(stream->object), rank).key;
    redis_stream_require(stream, key.size == STREAM_ID_BYTES);
    return stream_id_decode(key.data);
}

/* Both ends are found without loading a page. */
uint64_t redis_stream_count_below(const struct redis_stream *stream, struct stream_id id)
{
    uint8_t key[STREAM_ID_BYTES];
    if (stream_id_less(stream->last_id, id)) {
        return redis_stream_length(stream);
    }
    return stream_id_less(STREAM_ID_MIN, id)
               ? tree_lower_bound(object_tree(stream->object), stream_id_encode(id, key))
               : 0;
}

uint64_t redis_stream_count_through(const struct redis_stream *stream, struct stream_id id)
{
    return stream_id_increment(&id) ? redis_stream_count_below(stream, id)
                                    : redis_stream_length(stream);
}

uint64_t *redis_stream_find(const struct redis_stream *stream, const struct stream_id *ids,
                            size_t count)
{
    struct tree *tree = object_tree(stream->object);
    uint64_t *ranks = tx_scratch(stream->tx, count, sizeof(*ranks));
    size_t mark = tx_scratch_mark(stream->tx);
    struct bytes *keys = tx_scratch(stream->tx, count, sizeof(*keys));
    uint8_t *encoded = tx_scratch(stream->tx, count, STREAM_ID_BYTES);
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        keys[i] = stream_id_encode(ids[i], encoded + i * STREAM_ID_BYTES);
    }
    tree_prefetch_keys(tree, keys, count);
    for (size_t i = 0; i < count; i++) {
        ranks[i] = tree_get(tree, keys[i], NULL) ? tree_lower_bound(tree, keys[i]) : STREAM_NO_RANK;
    }
    tx_scratch_release(stream->tx, mark);
    return ranks;
}

static size_t encoded_size(const struct bytes *words, size_t count)
{
    size_t size = 0;
    for (size_t i = 0; i < count; i++) {
        uint8_t varint[VARINT_BYTES_MAX];
        size += put_varint_at(varint, words[i].size) + words[i].size;
    }
    return size;
}

static void encode_words(uint8_t *at, const struct bytes *words, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        at = staging_copy(at + put_varint_at(at, words[i].size), words[i]);
    }
}

void redis_stream_stage(struct staging *entries, struct stream_id id, const struct bytes *words,
                        size_t count)
{
    uint8_t *at = staging_add(entries, STREAM_ID_BYTES, encoded_size(words, count));
    stream_id_encode(id, at);
    encode_words(at + STREAM_ID_BYTES, words, count);
}

void redis_stream_append(struct redis_stream *stream, struct stream_id id,
                         const struct bytes *words, size_t count)
{
    size_t size = encoded_size(words, count);
    uint8_t *entry = tx_scratch(stream->tx, size, 1);
    encode_words(entry, words, count);
    if (stream->object->type == OBJECT_NONE) {
        object_reset(stream->object, OBJECT_STREAM);
    }
    uint8_t key[STREAM_ID_BYTES];
    tree_put(object_tree(stream->object), stream_id_encode(id, key), bytes_of(entry, size));
    stream->last_id = id;
    stream->added_count++;
}

bool redis_stream_delete(struct redis_stream *stream, struct stream_id id)
{
    uint8_t key[STREAM_ID_BYTES];
    bool existed = tree_remove(object_tree(stream->object), stream_id_encode(id, key));
    if (existed && stream_id_less(stream->max_deleted_id, id)) {
        stream->max_deleted_id = id;
    }
    return existed;
}

struct bytes redis_stream_words_at(const struct redis_stream *stream, uint64_t rank, size_t *count)
{
    struct bytes stored = tree_at(object_tree(stream->object), rank).value;
    struct reader words = reader_of(stored);
    for (*count = 0; reader_left(&words) > 0; ++*count) {
        fiber_work(FIBER_ITEM_WORK);
        (void)get_sized(&words, TREE_ENTRY_BYTES_MAX);
    }
    redis_stream_require(stream, !words.failed && *count % 2 == 0);
    return stored;
}

void reply_stream_entry(struct reply *reply, const struct redis_stream *stream, uint64_t rank)
{
    size_t count = 0;
    struct reader words = reader_of(redis_stream_words_at(stream, rank, &count));
    reply_array(reply, 2);
    reply_stream_id(reply, redis_stream_id_at(stream, rank));
    reply_array(reply, count);
    while (reader_left(&words) > 0) {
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
