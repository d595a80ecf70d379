/* See tombstones.h. */
#include "shardkv/machine/ranges/tombstones.h"

struct reader tombstones_reader(const struct blob *list)
{
    return reader_of(list != NULL ? blob_view(list) : BYTES_EMPTY);
}

bool tombstones_next(struct reader *reader, struct tombstone *out)
{
    if (reader_left(reader) == 0) {
        return false;
    }
    out->number = get_varint(reader);
    out->keys = key_interval_get(reader);
    return !reader->failed;
}

size_t tombstones_count(const struct blob *list)
{
    size_t count = 0;
    struct tombstone item;
    for (struct reader reader = tombstones_reader(list); tombstones_next(&reader, &item);) {
        count++;
    }
    return count;
}

bool tombstones_overlap(const struct blob *list, struct key_interval keys)
{
    struct tombstone item;
    for (struct reader reader = tombstones_reader(list); tombstones_next(&reader, &item);) {
        if (key_interval_overlaps(item.keys, keys)) {
            return true;
        }
    }
    return false;
}

bool tombstones__hide(const struct blob *list, struct bytes key, uint64_t version)
{
    struct tombstone item;
    for (struct reader reader = tombstones_reader(list); tombstones_next(&reader, &item);) {
        if (version < item.number && key_interval_has(item.keys, key)) {
            return true;
        }
    }
    return false;
}

static void put(struct buf *packed, struct tombstone item)
{
    if (!key_interval_is_empty(item.keys)) {
        put_varint(packed, item.number);
        key_interval_put(packed, item.keys);
    }
}

/* takes what *packed holds */
static void replace(struct blob **list, struct buf *packed)
{
    blob_unref(*list);
    *list = packed->size > 0 ? blob_copy(buf_view(packed)) : NULL;
    buf_deinit(packed);
}

void tombstones_add(struct blob **list, struct tombstone added)
{
    struct buf packed = {0};
    if (*list != NULL) {
        buf_append_bytes(&packed, blob_view(*list));
    }
    put(&packed, added);
    replace(list, &packed);
}

void tombstones_add_within(struct blob **list, const struct blob *other, struct key_interval keys)
{
    struct tombstone item;
    for (struct reader reader = tombstones_reader(other); tombstones_next(&reader, &item);) {
        item.keys = key_interval_intersect(item.keys, keys);
        tombstones_add(list, item);
    }
}

void tombstones_shrink_first(struct blob **list, struct key_interval keys)
{
    struct buf packed = {0};
    struct tombstone item;
    struct reader reader = tombstones_reader(*list);
    for (bool is_first = true; tombstones_next(&reader, &item); is_first = false) {
        item.keys = is_first ? keys : item.keys;
        put(&packed, item);
    }
    replace(list, &packed);
}

void tombstones_remove_overlapping(struct blob **list, struct key_interval keys)
{
    struct buf packed = {0};
    struct tombstone item;
    for (struct reader reader = tombstones_reader(*list); tombstones_next(&reader, &item);) {
        if (!key_interval_overlaps(item.keys, keys)) {
            put(&packed, item);
        }
    }
    replace(list, &packed);
}

void tombstones_clear(struct blob **list)
{
    blob_unref(*list);
    *list = NULL;
}
