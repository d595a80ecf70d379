/* See members.h and hash.h. */
#include "gateway/redis/commands/collections/members.h"

#include "base/codec.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/runtime/fiber.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

enum { POSITION_BITS = 52, POSITION_BYTES = 7 };

uint64_t member_position(struct bytes name)
{
    return XXH3_64bits(name.data, name.size) >> (64 - POSITION_BITS);
}

static void store_position(uint8_t *at, uint64_t position)
{
    uint8_t wide[sizeof(position)];
    store_u64_be(wide, position);
    memcpy(at, wide + sizeof(wide) - POSITION_BYTES, POSITION_BYTES);
}

static struct bytes store_key(uint8_t *at, struct bytes name)
{
    fiber_work(FIBER_ITEM_WORK + name.size);
    store_position(at, member_position(name));
    if (name.size > 0) {
        memcpy(at + POSITION_BYTES, name.data, name.size);
    }
    return bytes_of(at, POSITION_BYTES + name.size);
}

struct bytes member_key(struct tx *tx, struct bytes name)
{
    return store_key(tx_scratch(tx, POSITION_BYTES + name.size, 1), name);
}

/* Replaces each name with its key, and prefetches the keys. */
static struct bytes *names_to_keys(struct tx *tx, struct object *object, struct bytes *names,
                                   size_t count)
{
    size_t total_bytes = 0;
    for (size_t i = 0; i < count; i++) {
        total_bytes += POSITION_BYTES + names[i].size;
    }
    uint8_t *at = tx_scratch(tx, total_bytes, 1);
    for (size_t i = 0; i < count; i++) {
        names[i] = store_key(at, names[i]);
        at += names[i].size;
    }
    if (count > 1) {
        tree_prefetch_keys(object_tree(object), names, count);
    }
    return names;
}

static struct bytes *names_of(struct tx *tx, struct members members)
{
    struct bytes *names = tx_scratch(tx, members.count, sizeof(*names));
    for (size_t i = 0; i < members.count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        names[i] = members.items[i].name;
    }
    return names;
}

struct bytes *members_keys(struct tx *tx, struct object *object, struct members members)
{
    return names_to_keys(tx, object, names_of(tx, members), members.count);
}

struct bytes *call_member_keys(struct call *call, struct object *object, size_t first, size_t step)
{
    size_t count = (call->argc - first + step - 1) / step;
    struct bytes *names = tx_scratch(call->tx, count, sizeof(*names));
    for (size_t i = 0; i < count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        names[i] = call->argv[first + i * step];
    }
    return names_to_keys(call->tx, object, names, count);
}

void members_corrupt(struct tx *tx)
{
    tx_abort(tx, "ERR the stored collection is corrupt; delete the key or restore a backup");
}

uint64_t members_count(struct object *object)
{
    return tree_count(object_tree(object));
}

struct members members_alloc(struct tx *tx, size_t count)
{
    return (struct members){tx_scratch(tx, count, sizeof(struct member)), count};
}

static struct member decode(struct tx *tx, enum object_type type, struct tree_entry entry)
{
    struct reader value = reader_of(entry.value);
    struct member member = {.score = 1};
    if (type == OBJECT_HASH) {
        member.expire_at_ms = 0;
        member.order = (int64_t)get_varint(&value);
        member.value = get_bytes(&value, reader_left(&value));
    } else if (type == OBJECT_ZSET) {
        member.score = zset_get_score(tx, &value);
    }
    if (entry.key.size < POSITION_BYTES || !reader_done(&value)) {
        members_corrupt(tx);
    }
    member.name = bytes_of(entry.key.data + POSITION_BYTES, entry.key.size - POSITION_BYTES);
    return member;
}

bool member_find(struct tx *tx, struct object *object, struct bytes key, struct member *out)
{
    struct tree_entry entry = {.key = key};
    if (!tree_get(object_tree(object), key, &entry.value)) {
        return false;
    }
    *out = decode(tx, object->type, entry);
    return true;
}

uint64_t members_before_position(struct object *object, uint64_t position)
{
    if (position >> POSITION_BITS != 0) {
        return members_count(object);
    }
    uint8_t key[POSITION_BYTES];
    store_position(key, position);
    return tree_lower_bound(object_tree(object), bytes_of(key, sizeof(key)));
}

struct member member_at(struct tx *tx, struct object *object, uint64_t rank)
{
    return decode(tx, object->type, tree_at(object_tree(object), rank));
}

struct members members_in_range(struct tx *tx, struct object *object, struct rank_range range)
{
    struct members members = members_alloc(tx, range.count);
    tree_prefetch_range(object_tree(object), range.first, range.count);
    for (size_t i = 0; i < members.count; i++) {
        members.items[i] = member_at(tx, object, range.first + i);
    }
    return members;
}

static int compare_order(const void *left, const void *right)
{
    const struct member *a = left;
    const struct member *b = right;
    return (a->order > b->order) - (a->order < b->order);
}

void members_sort_integers(struct members members)
{
    if (members.count > MEMBERS_ORDERED_MAX) {
        return;
    }
    for (size_t i = 0; i < members.count; i++) {
        if (!text_to_integer(members.items[i].name, &members.items[i].order)) {
            return;
        }
    }
    qsort(members.items, members.count, sizeof(struct member), compare_order);
}

struct members members_all(struct tx *tx, struct object *object)
{
    struct rank_range all = {0, members_count(object)};
    if (object->type == OBJECT_ZSET) {
        return zset_range(tx, object, all, false);
    }
    struct members members = members_in_range(tx, object, all);
    if (object->type == OBJECT_SET) {
        members_sort_integers(members);
    } else if (members.count <= MEMBERS_ORDERED_MAX) {
        qsort(members.items, members.count, sizeof(struct member), compare_order);
    }
    return members;
}

void members_create(struct object *object, enum object_type type)
{
    if (object->type == OBJECT_NONE) {
        object_reset(object, type);
    }
}

size_t members_remove(struct tx *tx, struct object *object, struct members members)
{
    const struct bytes *keys = members_keys(tx, object, members);
    if (object->type == OBJECT_ZSET) {
        zset_prefetch_index(tx, object, keys, NULL, members.count);
    }
    size_t removed = 0;
    for (size_t i = 0; i < members.count; i++) {
        removed += object->type == OBJECT_ZSET ? zset_remove(tx, object, keys[i])
                                               : tree_remove(object_tree(object), keys[i]);
    }
    if (removed > 0) {
        object_changed(object);
    }
    return removed;
}

bool hash_field_get(struct tx *tx, struct object *hash, struct bytes field, struct bytes *value)
{
    size_t mark = tx_scratch_mark(tx);
    struct member member = {0};
    bool found = member_find(tx, hash, member_key(tx, field), &member);
    tx_scratch_release(tx, mark);
    *value = member.value;
    return found;
}
