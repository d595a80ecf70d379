/* See members.h. */
#include "gateway/redis/commands/collections/members.h"

#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/collections/zset.h"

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

uint8_t *member_stage(struct staging *members, struct bytes name, size_t value_size)
{
    uint8_t *at = staging_add(members, POSITION_BYTES + name.size, value_size);
    return at + store_key(at, name).size;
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

uint64_t members_live_count(struct tx *tx, struct object *object)
{
    return object->type == OBJECT_HASH ? hash_count(tx, object) : members_count(object);
}

bool member_has_expired(struct object *object, const struct member *member)
{
    return object->type == OBJECT_HASH && object_field_has_expired(object, member->expire_at_ms);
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
        hash_decode_field(&value, &member);
    } else if (type == OBJECT_ZSET) {
        member.score = zset_get_score(tx, &value);
    }
    if (entry.key.size < POSITION_BYTES || !reader_done(&value)) {
        members_corrupt(tx);
    }
    member.name = bytes_of(entry.key.data + POSITION_BYTES, entry.key.size - POSITION_BYTES);
    return member;
}

bool member_find_stored(struct tx *tx, struct object *object, struct bytes key, struct member *out)
{
    struct tree_entry entry = {.key = key};
    if (!tree_get(object_tree(object), key, &entry.value)) {
        return false;
    }
    *out = decode(tx, object->type, entry);
    return true;
}

bool member_find(struct tx *tx, struct object *object, struct bytes key, struct member *out)
{
    return member_find_stored(tx, object, key, out) && !member_has_expired(object, out);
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
    members.count = 0;
    for (size_t i = 0; i < range.count; i++) {
        members.items[members.count] = member_at(tx, object, range.first + i);
        members.count += !member_has_expired(object, &members.items[members.count]);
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
    struct members members = object->type == OBJECT_HASH && hash_prefers_index(tx, object)
                                 ? hash_indexed_fields(tx, object)
                                 : members_in_range(tx, object, all);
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

static bool remove_member(struct tx *tx, struct object *object, struct bytes key)
{
    if (object->type == OBJECT_HASH) {
        return hash_remove(tx, object, key);
    }
    return object->type == OBJECT_ZSET ? zset_remove(tx, object, key)
                                       : tree_remove(object_tree(object), key);
}

size_t members_remove(struct tx *tx, struct object *object, struct members members)
{
    const struct bytes *keys = members_keys(tx, object, members);
    if (object->type == OBJECT_ZSET) {
        zset_prefetch_index(tx, object, keys, NULL, members.count);
    } else if (object->type == OBJECT_HASH) {
        hash_prefetch_deadlines(tx, object, keys, members.count);
    }
    size_t removed = 0;
    for (size_t i = 0; i < members.count; i++) {
        removed += remove_member(tx, object, keys[i]);
    }
    if (removed > 0) {
        object_changed(object);
    }
    return removed;
}
