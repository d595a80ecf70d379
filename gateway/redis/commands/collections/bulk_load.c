#include "gateway/redis/commands/collections/bulk_load.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/collections/zset.h"
#include "gateway/redis/commands/merge_sort.h"
#include "gateway/redis/runtime/fiber.h"

#include <string.h>

enum { OVERHEAD_BYTES_MAX = 32 }; /* what an entry adds to the name and the value */

struct bulk_entry {
    uint64_t prefix;     /* of the key; it decides most comparisons */
    const uint8_t *data; /* the key, followed by the value */
    uint32_t key_size;
    uint32_t value_size;
};

static struct bulk_entries alloc_entries(struct tx *tx, size_t count, size_t bytes)
{
    struct bulk_entries entries = {.items = tx_scratch(tx, count, sizeof(struct bulk_entry)),
                                   .free_bytes = bytes + count * OVERHEAD_BYTES_MAX};
    entries.free_at = tx_scratch(tx, entries.free_bytes, 1);
    return entries;
}

struct bulk_load bulk_load_begin(struct tx *tx, struct object *object, struct bulk_size size)
{
    struct bulk_load load = {.tx = tx, .object = object};
    load.members = alloc_entries(tx, size.count, size.name_bytes + size.value_bytes);
    if (object->type == OBJECT_ZSET || size.has_deadlines) {
        load.index = alloc_entries(tx, size.count, size.name_bytes);
    }
    return load;
}

static void add_entry(struct bulk_entries *entries, struct tree_entry entry)
{
    size_t size = entry.key.size + entry.value.size;
    fiber_work(size);
    ASSERT_CMP(size, <=, entries->free_bytes);
    uint8_t prefix[sizeof(uint64_t)] = {0};
    memcpy(prefix, entry.key.data, min_of(entry.key.size, sizeof(prefix)));
    memcpy(entries->free_at, entry.key.data, entry.key.size);
    if (entry.value.size > 0) {
        memcpy(entries->free_at + entry.key.size, entry.value.data, entry.value.size);
    }
    entries->items[entries->count++] =
        (struct bulk_entry){load_u64_be(prefix), entries->free_at, (uint32_t)entry.key.size,
                            (uint32_t)entry.value.size};
    entries->free_at += size;
    entries->free_bytes -= size;
}

void bulk_load_add(struct bulk_load *load, const struct member *member)
{
    struct tx *tx = load->tx;
    enum object_type type = load->object->type;
    if (type == OBJECT_HASH && hash_deadline_has_passed(tx, member->expire_at_ms)) {
        return;
    }
    size_t mark = tx_scratch_mark(tx);
    struct bytes key = member_key(tx, member->name);
    struct member_entries entries = {.member.key = key};
    if (type == OBJECT_ZSET) {
        entries = zset_entries(tx, key, member);
    } else if (type == OBJECT_HASH) {
        struct member field = *member;
        field.order = (int64_t)load->members.count;
        entries = hash_entries(tx, key, &field);
    }
    add_entry(&load->members, entries.member);
    if (entries.index.key.size > 0) {
        add_entry(&load->index, entries.index);
    }
    tx_scratch_release(tx, mark);
}

static int compare_keys(const void *left, const void *right)
{
    const struct bulk_entry *a = left;
    const struct bulk_entry *b = right;
    if (a->prefix != b->prefix) {
        return a->prefix < b->prefix ? -1 : 1;
    }
    fiber_work(a->key_size);
    return bytes_compare(bytes_of(a->data, a->key_size), bytes_of(b->data, b->key_size));
}

static void fill_tree(struct tx *tx, struct tree *tree, struct bulk_entries entries)
{
    merge_sort(tx, entries.items, entries.count, sizeof(*entries.items), compare_keys);
    for (const struct bulk_entry *at = entries.items; at < entries.items + entries.count; at++) {
        tree_append(tree, (struct tree_entry){bytes_of(at->data, at->key_size),
                                              bytes_of(at->data + at->key_size, at->value_size)});
    }
}

void bulk_load_end(struct bulk_load *load)
{
    fill_tree(load->tx, object_tree(load->object), load->members);
    if (load->index.count > 0) {
        fill_tree(load->tx, object_index(load->object), load->index);
    }
    if (load->object->type == OBJECT_HASH) {
        hash_finish_load(load->tx, load->object);
    } else {
        object_changed(load->object);
    }
}
