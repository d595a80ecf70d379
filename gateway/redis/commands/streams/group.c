#include "gateway/redis/commands/streams/group.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"

#include <string.h>

/* These numbers are stored. */
enum section { SECTION_NAMED, SECTION_NAMES, SECTION_PENDING, SECTION_OWNED, SECTION_END };

enum { DIRECTORY = 0 }; /* the groups are the named records of this number */
enum { FIELDS_BYTES_MAX = 48, WINDOW_MIN = 16, WINDOW_MAX = 4096 };

/* ---- keys and values ---- */

/* A key or a value that contains no name. */
struct fields {
    size_t size;
    uint8_t data[FIELDS_BYTES_MAX];
};

static struct bytes view(const struct fields *fields)
{
    return bytes_of(fields->data, fields->size);
}

static void add_number(struct fields *fields, uint64_t number)
{
    fields->size += put_varint_at(fields->data + fields->size, number);
}

static void add_id(struct fields *fields, struct stream_id id)
{
    fields->size += stream_id_encode(id, fields->data + fields->size).size;
}

static struct fields section_key(uint64_t number, enum section section)
{
    struct fields key = {0};
    add_number(&key, number);
    add_number(&key, section);
    return key;
}

static struct fields name_key(const struct stream_group *group, uint64_t consumer)
{
    struct fields key = section_key(group->number, SECTION_NAMES);
    add_number(&key, consumer);
    return key;
}

static struct fields pending_key(const struct stream_group *group, uint64_t owner,
                                 struct stream_id id)
{
    struct fields key =
        section_key(group->number, owner == NO_CONSUMER ? SECTION_PENDING : SECTION_OWNED);
    if (owner != NO_CONSUMER) {
        add_number(&key, owner);
    }
    add_id(&key, id);
    return key;
}

/* In scratch memory. */
static struct bytes named_key(const struct redis_stream *stream, uint64_t number, struct bytes name)
{
    struct fields prefix = section_key(number, SECTION_NAMED);
    uint8_t *key = tx_scratch(stream->tx, prefix.size + name.size, 1);
    memcpy(key, prefix.data, prefix.size);
    if (name.size > 0) {
        memcpy(key + prefix.size, name.data, name.size);
    }
    return bytes_of(key, prefix.size + name.size);
}

static struct bytes name_in(struct bytes key)
{
    struct reader reader = reader_of(key);
    (void)get_varint(&reader);
    (void)get_varint(&reader);
    return get_bytes(&reader, reader_left(&reader));
}

static struct tree *index_of(const struct stream_group *group)
{
    return object_index(group->stream->object);
}

static struct rank_range range_of(const struct stream_group *group, struct fields first,
                                  struct fields end)
{
    uint64_t low = tree_lower_bound(index_of(group), view(&first));
    uint64_t high = tree_lower_bound(index_of(group), view(&end));
    return (struct rank_range){low, high > low ? high - low : 0};
}

static void remove_range(const struct stream_group *group, struct rank_range range)
{
    if (range.count > 0) {
        tree_remove_range(index_of(group), range.first, range.count);
    }
}

/* Collects keys in scratch memory, and loads their pages together. */
struct key_batch {
    const struct stream_group *group;
    size_t mark;
    size_t count;
    size_t capacity;
    struct fields *keys;
    struct bytes *views;
};

static struct key_batch batch_begin(const struct stream_group *group, uint64_t count)
{
    struct tx *tx = group->stream->tx;
    struct key_batch batch = {
        .group = group, .mark = tx_scratch_mark(tx), .capacity = min_of(count + 1, WINDOW_MAX)};
    batch.keys = tx_scratch(tx, batch.capacity, sizeof(*batch.keys));
    batch.views = tx_scratch(tx, batch.capacity, sizeof(*batch.views));
    return batch;
}

static void batch_load(struct key_batch *batch)
{
    tree_prefetch_keys(index_of(batch->group), batch->views, batch->count);
    batch->count = 0;
}

static void batch_add(struct key_batch *batch, struct fields key)
{
    fiber_work(FIBER_ITEM_WORK);
    batch->keys[batch->count] = key;
    batch->views[batch->count] = view(&batch->keys[batch->count]);
    if (++batch->count == batch->capacity) {
        batch_load(batch);
    }
}

static void batch_end(struct key_batch *batch)
{
    batch_load(batch);
    tx_scratch_release(batch->group->stream->tx, batch->mark);
}

/* ---- groups ---- */

static struct stream_group decode_group(struct redis_stream *stream, struct bytes name,
                                        struct bytes value)
{
    struct reader reader = reader_of(value);
    struct stream_group group = {.stream = stream, .name = name, .number = get_varint(&reader)};
    struct bytes id = get_bytes(&reader, STREAM_ID_BYTES);
    group.read_count = (int64_t)(get_varint(&reader) - 1);
    group.epoch = reader_left(&reader) > 0 ? get_varint(&reader) : 0;
    redis_stream_require(stream, reader_done(&reader) && group.number != DIRECTORY);
    group.last_id = stream_id_decode(id.data);
    return group;
}

uint64_t stream_group_count(const struct redis_stream *stream)
{
    struct fields end = section_key(DIRECTORY, SECTION_END);
    return tree_lower_bound(object_index(stream->object), view(&end));
}

struct stream_group stream_group_at(struct redis_stream *stream, uint64_t rank)
{
    struct tree_entry record = tree_at(object_index(stream->object), rank);
    return decode_group(stream, name_in(record.key), record.value);
}

bool stream_group_find(struct redis_stream *stream, struct bytes name, struct stream_group *out)
{
    struct bytes value;
    if (!tree_get(object_index(stream->object), named_key(stream, DIRECTORY, name), &value)) {
        return false;
    }
    *out = decode_group(stream, name, value);
    return true;
}

bool stream_group_create(struct stream_group *group)
{
    struct redis_stream *stream = group->stream;
    if (tree_get(index_of(group), named_key(stream, DIRECTORY, group->name), NULL)) {
        return false;
    }
    if (stream->object->type == OBJECT_NONE) {
        object_reset(stream->object, OBJECT_STREAM);
    }
    if (stream->last_number == 0) {
        redis_stream_wake_groups(stream); /* the key may have had other groups before this run */
    }
    group->number = ++stream->last_number;
    stream_group_reposition(group);
    return true;
}

void stream_group_reposition(struct stream_group *group)
{
    group->epoch =
        rng_seed_from_system() | 1ULL << 63; /* a constant size, for SETID at a full quota */
    stream_group_update(group);
}

void stream_group_update(const struct stream_group *group)
{
    struct fields value = {0};
    add_number(&value, group->number);
    add_id(&value, group->last_id);
    add_number(&value, (uint64_t)group->read_count + 1);
    add_number(&value, group->epoch);
    tree_put(index_of(group), named_key(group->stream, DIRECTORY, group->name), view(&value));
}

void stream_group_destroy(const struct stream_group *group)
{
    remove_range(group, range_of(group, section_key(group->number, SECTION_NAMED),
                                 section_key(group->number, SECTION_END)));
    tree_remove(index_of(group), named_key(group->stream, DIRECTORY, group->name));
    redis_stream_wake_groups(group->stream);
    if (tree_count(index_of(group)) == 0) {
        group->stream->last_number = 0;
    }
}

/* ---- consumers ---- */

static struct stream_consumer decode_consumer(const struct stream_group *group, struct bytes name,
                                              struct bytes value)
{
    struct reader reader = reader_of(value);
    struct stream_consumer consumer = {.name = name, .number = get_varint(&reader)};
    consumer.seen_ms = (int64_t)get_varint(&reader);
    redis_stream_require(group->stream, reader_done(&reader) && consumer.number != NO_CONSUMER);
    return consumer;
}

struct rank_range stream_consumers(const struct stream_group *group)
{
    return range_of(group, section_key(group->number, SECTION_NAMED),
                    section_key(group->number, SECTION_NAMES));
}

struct rank_range stream_consumers_load(const struct stream_group *group)
{
    struct rank_range range = stream_consumers(group);
    tree_prefetch_range(index_of(group), range.first, range.count);
    struct key_batch batch = batch_begin(group, 2 * range.count);
    for (uint64_t i = 0; i < range.count; i++) {
        uint64_t number = stream_consumer_at(group, range.first + i).number;
        batch_add(&batch, pending_key(group, number, STREAM_ID_MIN));
        batch_add(&batch, pending_key(group, number, STREAM_ID_MAX));
    }
    batch_end(&batch);
    return range;
}

struct stream_consumer stream_consumer_at(const struct stream_group *group, uint64_t rank)
{
    struct tree_entry record = tree_at(index_of(group), rank);
    return decode_consumer(group, name_in(record.key), record.value);
}

bool stream_consumer_find(const struct stream_group *group, struct bytes name,
                          struct stream_consumer *out)
{
    struct bytes value;
    if (!tree_get(index_of(group), named_key(group->stream, group->number, name), &value)) {
        return false;
    }
    *out = decode_consumer(group, name, value);
    return true;
}

struct bytes stream_consumer_name(const struct stream_group *group, uint64_t number)
{
    struct fields key = name_key(group, number);
    struct bytes name = BYTES_EMPTY;
    redis_stream_require(group->stream, tree_get(index_of(group), view(&key), &name));
    fiber_work(name.size);
    return name;
}

void stream_consumer_put(const struct stream_group *group, struct stream_consumer *consumer)
{
    if (consumer->number == NO_CONSUMER) {
        consumer->number = ++group->stream->last_number;
        struct fields key = name_key(group, consumer->number);
        tree_put(index_of(group), view(&key), consumer->name);
    }
    struct fields value = {0};
    add_number(&value, consumer->number);
    add_number(&value, (uint64_t)consumer->seen_ms);
    tree_put(index_of(group), named_key(group->stream, group->number, consumer->name),
             view(&value));
}

uint64_t stream_consumer_remove(const struct stream_group *group,
                                const struct stream_consumer *consumer)
{
    struct pending_cursor owned = pending_all(group, consumer->number);
    struct rank_range all = pending_all(group, NO_CONSUMER).left;
    uint64_t count = owned.left.count;
    if (count == all.count) {
        remove_range(group, all);
    } else {
        /* Each removal is from an earlier section, so it shifts the cursor's ranks. */
        for (struct pending_entry entry; pending_next(&owned, &entry); owned.left.first--) {
            struct fields key = pending_key(group, NO_CONSUMER, entry.id);
            tree_remove(index_of(group), view(&key));
        }
    }
    remove_range(group, pending_all(group, consumer->number).left);
    struct fields key = name_key(group, consumer->number);
    tree_remove(index_of(group), view(&key));
    tree_remove(index_of(group), named_key(group->stream, group->number, consumer->name));
    return count;
}

/* ---- pending entries ---- */

static struct pending_entry decode_pending(const struct stream_group *group, struct stream_id id,
                                           struct bytes value)
{
    struct reader reader = reader_of(value);
    struct pending_entry entry = {.id = id, .owner = get_varint(&reader)};
    entry.delivered_ms = (int64_t)get_varint(&reader);
    entry.delivery_count = get_varint(&reader);
    redis_stream_require(group->stream, reader_done(&reader));
    return entry;
}

struct pending_cursor pending_between(const struct stream_group *group, uint64_t owner,
                                      struct stream_id first, struct stream_id last)
{
    struct fields end = pending_key(group, owner, last);
    add_number(&end, 0); /* the smallest key above it */
    return (struct pending_cursor){.group = group,
                                   .owner = owner,
                                   .left = range_of(group, pending_key(group, owner, first), end),
                                   .window_count = WINDOW_MIN};
}

struct pending_cursor pending_all(const struct stream_group *group, uint64_t owner)
{
    return pending_between(group, owner, STREAM_ID_MIN, STREAM_ID_MAX);
}

struct stream_id pending_id_at(const struct stream_group *group, uint64_t rank)
{
    struct bytes key = tree_at(index_of(group), rank).key;
    redis_stream_require(group->stream, key.size > STREAM_ID_BYTES);
    return stream_id_decode(key.data + key.size - STREAM_ID_BYTES);
}

/* The window grows, because the caller may stop early. */
static void read_ahead(struct pending_cursor *cursor)
{
    const struct stream_group *group = cursor->group;
    cursor->loaded_count = min_of(cursor->left.count, cursor->window_count);
    cursor->window_count = min_of(4 * cursor->window_count, WINDOW_MAX);
    tree_prefetch_range(index_of(group), cursor->left.first, cursor->loaded_count);
    if (cursor->owner == NO_CONSUMER) {
        return;
    }
    struct key_batch batch = batch_begin(group, cursor->loaded_count);
    for (uint64_t i = 0; i < cursor->loaded_count; i++) {
        batch_add(&batch,
                  pending_key(group, NO_CONSUMER, pending_id_at(group, cursor->left.first + i)));
    }
    batch_end(&batch);
}

bool pending_next(struct pending_cursor *cursor, struct pending_entry *out)
{
    const struct stream_group *group = cursor->group;
    if (cursor->left.count == 0) {
        return false;
    }
    if (cursor->loaded_count == 0) {
        read_ahead(cursor);
    }
    struct stream_id id = pending_id_at(group, cursor->left.first);
    if (cursor->owner == NO_CONSUMER) {
        *out = decode_pending(group, id, tree_at(index_of(group), cursor->left.first).value);
    } else {
        *out = (struct pending_entry){0};
        redis_stream_require(group->stream,
                             pending_find(group, id, out) && out->owner == cursor->owner);
    }
    cursor->left.first++;
    cursor->left.count--;
    cursor->loaded_count--;
    return true;
}

void pending_prefetch(const struct stream_group *group, const struct stream_id *ids, size_t count)
{
    if (count < 2 || !tree_has_pages(index_of(group))) {
        return;
    }
    struct key_batch batch = batch_begin(group, count);
    for (size_t i = 0; i < count; i++) {
        batch_add(&batch, pending_key(group, NO_CONSUMER, ids[i]));
    }
    batch_load(&batch);
    for (size_t i = 0; i < count; i++) {
        struct pending_entry entry;
        if (pending_find(group, ids[i], &entry)) {
            batch_add(&batch, pending_key(group, entry.owner, ids[i]));
        }
    }
    batch_end(&batch);
}

bool pending_find(const struct stream_group *group, struct stream_id id, struct pending_entry *out)
{
    struct fields key = pending_key(group, NO_CONSUMER, id);
    struct bytes value;
    if (!tree_get(index_of(group), view(&key), &value)) {
        return false;
    }
    *out = decode_pending(group, id, value);
    return true;
}

static void change_owner(const struct stream_group *group, const struct pending_entry *entry,
                         uint64_t owner)
{
    if (entry->owner != owner && entry->owner != NO_CONSUMER) {
        struct fields key = pending_key(group, entry->owner, entry->id);
        redis_stream_require(group->stream, tree_remove(index_of(group), view(&key)));
    }
    if (entry->owner != owner && owner != NO_CONSUMER) {
        struct fields key = pending_key(group, owner, entry->id);
        tree_put(index_of(group), view(&key), BYTES_EMPTY);
    }
}

void pending_put(const struct stream_group *group, const struct pending_entry *entry)
{
    struct pending_entry previous = {.id = entry->id, .owner = NO_CONSUMER};
    (void)pending_find(group, entry->id, &previous);
    change_owner(group, &previous, entry->owner);
    struct fields key = pending_key(group, NO_CONSUMER, entry->id);
    struct fields value = {0};
    add_number(&value, entry->owner);
    add_number(&value, (uint64_t)entry->delivered_ms);
    add_number(&value, entry->delivery_count);
    tree_put(index_of(group), view(&key), view(&value));
}

bool pending_remove(const struct stream_group *group, struct stream_id id)
{
    struct pending_entry entry;
    if (!pending_find(group, id, &entry)) {
        return false;
    }
    change_owner(group, &entry, NO_CONSUMER);
    struct fields key = pending_key(group, NO_CONSUMER, id);
    return tree_remove(index_of(group), view(&key));
}
